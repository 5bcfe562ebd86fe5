// Keyboard shortcuts. Those of the view that was mounted last come first.

import { useLayoutEffect, useRef } from "preact/hooks";

import { stored } from "./storage";

/** By `KeyboardEvent.key`, with "Mod+" for Ctrl or Command, and "g p" for a sequence. Returning false passes the key on. */
export type Bindings = Record<string, (() => unknown) | undefined>;

/** "off" disables shortcuts of one character, which speech input can trigger by accident. */
export const characterKeys = stored("keys");

const SEQUENCE_MS = 5000;
const stack: { current: Bindings }[] = [];
let sequenceStart = -Infinity;

export function useKeys(bindings: Bindings): void {
  const latest = useRef(bindings);
  latest.current = bindings;
  useLayoutEffect(() => {
    stack.unshift(latest);
    return () => void stack.splice(stack.indexOf(latest), 1);
  }, []);
}

function nameOf(event: KeyboardEvent): string | undefined {
  const within = (selector: string) => event.target instanceof Element && event.target.closest(selector) !== null;
  if (event.defaultPrevented || event.isComposing || document.querySelector("dialog[open]") || within(".xterm"))
    return undefined;
  if (event.ctrlKey || event.metaKey) return event.altKey || event.shiftKey ? undefined : `Mod+${event.key}`;
  if (within("input:not([type=checkbox]), textarea, select, [contenteditable=true]")) {
    // Escape leaves a field, so that the shortcuts work again.
    if (event.key === "Escape") document.querySelector("main")?.focus();
    return undefined;
  }
  if (event.altKey) return undefined;
  if (event.key.length === 1 && characterKeys.peek() === "off") return undefined;
  const inSequence = event.timeStamp - sequenceStart < SEQUENCE_MS;
  sequenceStart = event.key === "g" && !inSequence ? event.timeStamp : -Infinity;
  return inSequence ? `g ${event.key}` : event.key;
}

export function startKeys(): void {
  addEventListener("keydown", (event) => {
    const name = nameOf(event);
    const handles = ({ current }: { current: Bindings }) => {
      const handler = name === undefined ? undefined : current[name];
      return handler !== undefined && handler() !== false;
    };
    if (stack.some(handles)) event.preventDefault();
  });
}
