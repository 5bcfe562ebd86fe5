// Dialogs, and the short messages that confirm an action.

import { signal } from "@preact/signals";
import { X } from "lucide-preact";
import type { VNode } from "preact";
import { useEffect, useId, useLayoutEffect, useRef } from "preact/hooks";

import { printable } from "../lib/format";
import { useTask } from "../lib/hooks";
import type { Tone } from "../lib/objects";
import { path } from "../lib/router";
import { Badge, ErrorNotice, Icon, type Parent } from "./basics";

const dialog = signal<VNode | undefined>(undefined);
const toasts = signal<{ id: number; text: string; tone: Tone }[]>([]);
let nextToast = 0;

export function openDialog(content: VNode): void {
  dialog.value = content;
}

export function closeDialog(): void {
  dialog.value = undefined;
}

export function toast(text: string, tone: Tone = "good"): void {
  const id = nextToast++;
  toasts.value = [...toasts.value.slice(-2), { id, text: printable(text), tone }];
  setTimeout(() => (toasts.value = toasts.value.filter((it) => it.id !== id)), tone === "good" ? 5000 : 15_000);
}

export function copy(text: string): void {
  navigator.clipboard.writeText(text).then(
    () => toast("Copied."),
    () => toast("The browser did not allow copying.", "warn"),
  );
}

export function Overlays() {
  useEffect(() => path.subscribe(closeDialog), []);
  return (
    <>
      {dialog.value}
      <div class="toasts" role="status">
        {toasts.value.map(({ id, text, tone }) => (
          <div key={id}>
            <Badge tone={tone}>{text}</Badge>
          </div>
        ))}
      </div>
    </>
  );
}

/** The browser traps the focus in it, closes it on Escape, and gives the focus back. */
export function Dialog({
  title,
  variant = "",
  children,
}: Parent & { title: string; variant?: "wide" | "palette" | "" }) {
  const element = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const shown = element.current;
    shown?.showModal();
    return () => shown?.close();
  }, []);
  const onCancel = (event: Event) => {
    event.preventDefault();
    closeDialog();
  };
  const onClick = (event: MouseEvent) => {
    if (variant === "palette" && event.target === element.current) closeDialog();
  };
  return (
    <dialog ref={element} class={variant} aria-labelledby={id} onCancel={onCancel} onClick={onClick}>
      <h2 id={id} class={variant === "palette" ? "hidden" : undefined}>
        {title}
      </h2>
      {children}
      {variant !== "palette" && (
        <button type="button" class="quiet square close" aria-label="Close" onClick={closeDialog}>
          <Icon of={X} />
        </button>
      )}
    </dialog>
  );
}

interface FormDialogProps extends Parent {
  title: string;
  confirm: string;
  danger?: boolean;
  wide?: boolean;
  disabled?: boolean;
  /** Resolves with the message that confirms it. A failure is shown, and the dialog stays. */
  onSubmit: () => Promise<string>;
}

export function FormDialog({ title, confirm, danger, wide, disabled, onSubmit, children }: FormDialogProps) {
  const task = useTask();
  const submit = (event: Event) => {
    event.preventDefault();
    const opened = dialog.peek();
    task.run(async () => {
      try {
        toast(await onSubmit());
      } catch (error) {
        if (dialog.peek() !== opened && error instanceof Error) toast(`${title}: ${error.message}`, "bad");
        throw error;
      }
      if (dialog.peek() === opened) closeDialog();
    });
  };
  return (
    <Dialog title={title} variant={wide ? "wide" : ""}>
      <form onSubmit={submit}>
        <div class="content">
          {children}
          <ErrorNotice error={task.error} />
        </div>
        <footer>
          <button type="button" onClick={closeDialog}>
            Cancel
          </button>
          <button
            type="submit"
            class={danger ? "danger" : "primary"}
            disabled={disabled}
            aria-busy={task.busy}
            aria-disabled={task.busy}
          >
            {confirm}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}
