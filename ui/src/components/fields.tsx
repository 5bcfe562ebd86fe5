// Labelled inputs.

import { Search } from "lucide-preact";
import type { InputHTMLAttributes } from "preact";
import { useId, useRef } from "preact/hooks";

import { useKeys } from "../lib/keys";
import { Icon } from "./basics";

interface FieldProps extends Pick<InputHTMLAttributes, "min" | "max" | "required" | "placeholder" | "autofocus"> {
  label: string;
  value: string;
  onInput: (value: string) => void;
  hint?: string;
  numeric?: boolean;
}

export function Field({ label, hint, numeric, onInput, ...input }: FieldProps) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <input
        {...input}
        {...(numeric ? { type: "number" } : { type: "text" })}
        id={id}
        aria-describedby={hint && `${id}-hint`}
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        onFocus={(event) => event.currentTarget.select()}
        onInput={(event) => onInput(event.currentTarget.value)}
      />
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

interface SelectProps {
  label: string;
  value: string;
  /** Values, or pairs of value and text. */
  options: (string | [string, string])[];
  onChange: (value: string) => void;
  /** The label is for assistive technology only. */
  bare?: boolean;
  id?: string;
}

export function Select({ label, value, options, onChange, bare, id }: SelectProps) {
  const generated = useId();
  const pairs = options.map((option) => (typeof option === "string" ? [option, option] : option));
  const choose = ({ currentTarget }: { currentTarget: HTMLSelectElement }) => {
    const chosen = currentTarget.value;
    // The choice may be declined; the next render shows the one that holds.
    currentTarget.value = value;
    onChange(chosen);
  };
  return (
    <div class={bare ? "select" : "field"}>
      <label for={id ?? generated} class={bare ? "hidden" : undefined}>
        {label}
      </label>
      <select id={id ?? generated} value={value} onChange={choose}>
        {pairs.map(([option, text]) => (
          <option key={option} value={option}>
            {text}
          </option>
        ))}
      </select>
    </div>
  );
}

/** `/` focuses it; Enter and the down arrow go on to the results, and Escape clears it. */
export function SearchBox(props: {
  label: string;
  value: string;
  onInput: (value: string) => void;
  onDone?: () => void;
}) {
  const input = useRef<HTMLInputElement>(null);
  useKeys({ "/": () => input.current?.focus() });
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === "Escape" && props.value) props.onInput("");
    else if (event.key === "Enter" || event.key === "ArrowDown") props.onDone?.();
    else return;
    event.preventDefault();
  };
  return (
    <div class="search">
      <Icon of={Search} />
      <input
        ref={input}
        type="search"
        aria-label={props.label}
        placeholder={props.label}
        value={props.value}
        autocapitalize="off"
        spellcheck={false}
        onInput={(event) => props.onInput(event.currentTarget.value)}
        onKeyDown={onKeyDown}
      />
      {!props.value && <kbd aria-hidden="true">/</kbd>}
    </div>
  );
}
