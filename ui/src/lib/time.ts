// Waiting, and the clock that ages are shown by.

import { signal } from "@preact/signals";

/** While true, views keep what they show. Watches go on, so nothing is lost. */
export const paused = signal(false);
/** Advances once a second while the page is visible. */
export const now = signal(Date.now());

export function startClock(): void {
  setInterval(() => {
    if (!paused.value && !document.hidden) now.value = Date.now();
  }, 1000);
}

/** Ends early on `stop`. */
export function sleep(milliseconds: number, stop?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      stop?.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, stop?.aborted ? 0 : milliseconds);
    stop?.addEventListener("abort", done);
  });
}

/** The pause after some failures in a row: none after the first, and at most two seconds. */
export function backoff(failures: number): number {
  return failures <= 1 ? 0 : Math.min(2000, 50 * 2 ** failures);
}

/** Calls `step` now and after each pause, while the page is visible and live. */
export async function repeat(milliseconds: number, stop: AbortSignal, step: () => Promise<void>): Promise<void> {
  await step();
  while (!stop.aborted) {
    await sleep(milliseconds, stop);
    while (!stop.aborted && (document.hidden || paused.peek())) await sleep(250, stop);
    if (!stop.aborted) await step();
  }
}
