// What a dry run says that a change would do, and the button that makes it.

import { useLayoutEffect, useRef } from "preact/hooks";

import { printable } from "../lib/format";
import type { Task } from "../lib/hooks";
import { guardLeaving } from "../lib/router";
import { ErrorNotice, Notice } from "./basics";
import { Diff, type DiffLine, DiffSize } from "./Diff";

export interface Change {
  title: string;
  diff: DiffLine[];
  warnings: string[];
}

interface Props {
  changes: Change[];
  confirm: string;
  task: Task;
  onConfirm: () => void;
  onBack: () => void;
}

export function Review({ changes, confirm, task, onConfirm, onBack }: Props) {
  const button = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => button.current?.focus(), []);
  return (
    <section class="panel" aria-label="Review">
      <div class="toolbar">
        <span class="grow">
          <strong>Dry run.</strong>{" "}
          <span class="muted">{!task.error && "Nothing has changed yet. "}The cluster would store this.</span>
        </span>
        <button type="button" onClick={onBack}>
          Back
        </button>
        <button type="button" class="primary" ref={button} aria-busy={task.busy} onClick={onConfirm}>
          {confirm}
        </button>
      </div>
      <ErrorNotice error={task.error} />
      <div class="review" tabIndex={0} role="group" aria-label="Changes">
        {changes.map(({ title, diff, warnings }, index) => (
          <div key={index}>
            <div class="spread">
              <h2>{printable(title)}</h2>
              <DiffSize lines={diff} />
            </div>
            {warnings.map((warning) => (
              <Notice key={warning} tone="warn">
                {printable(warning)}
              </Notice>
            ))}
            {diff.length > 0 ? <Diff lines={diff} /> : <p class="muted">It would not change.</p>}
          </div>
        ))}
      </div>
    </section>
  );
}

/** Asks before a view is left while `unsaved`. */
export function useUnsaved(unsaved: boolean): void {
  useLayoutEffect(() => {
    guardLeaving(unsaved ? () => window.confirm("Discard your changes?") : undefined);
    return () => guardLeaving(undefined);
  }, [unsaved]);
}
