// Hooks for values that are loaded.

import { useEffect, useState } from "preact/hooks";

import { ApiError } from "../api/http";
import { repeat } from "./time";

export interface Loaded<T> {
  /** The last value; it stays when a later attempt fails. */
  value?: T;
  error?: ApiError;
}

/**
 * Loads a value whenever `key` changes, and again every `interval` milliseconds if that is given.
 * Without an interval, only failures that may pass are retried. An undefined key loads nothing.
 */
export function useLoad<T>(
  key: string | undefined,
  load: (stop: AbortSignal) => Promise<T>,
  interval?: number,
): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { key?: string }>({});
  useEffect(() => {
    if (key === undefined) return;
    const stop = new AbortController();
    void repeat(interval ?? 2000, stop.signal, async () => {
      try {
        const value = await load(stop.signal);
        if (!stop.signal.aborted) setState({ key, value });
        if (interval === undefined) stop.abort();
      } catch (caught) {
        if (stop.signal.aborted) return;
        const error = ApiError.from(caught);
        setState((last) => ({ key, value: last.key === key ? last.value : undefined, error }));
        if (interval === undefined && error.code < 500 && error.reason !== "Disconnected") stop.abort();
      }
    });
    return () => stop.abort();
  }, [key, interval]);
  return state.key === key ? state : {};
}

export interface Task {
  busy: boolean;
  error?: ApiError;
  /** Does nothing while an earlier run is busy. */
  run: (work: () => Promise<unknown>) => void;
  reset: () => void;
}

/** Something that the user starts. */
export function useTask(): Task {
  const [state, setState] = useState<{ busy: boolean; error?: ApiError }>({ busy: false });
  const run = (work: () => Promise<unknown>) => {
    if (state.busy) return;
    setState({ busy: true });
    work().then(
      () => setState({ busy: false }),
      (error: unknown) => setState({ busy: false, error: ApiError.from(error) }),
    );
  };
  return { ...state, run, reset: () => setState((last) => (last.error ? { busy: last.busy } : last)) };
}

export function useTitle(title: string): void {
  useEffect(() => {
    document.title = `${title} · Kontiki`;
  }, [title]);
}
