// Components whose code is loaded when they are first shown.

import { signal } from "@preact/signals";
import type { FunctionComponent } from "preact";

import { ApiError } from "../api/http";
import { Unavailable } from "./basics";

export function lazy<Props extends object>(load: () => Promise<FunctionComponent<Props>>): FunctionComponent<Props> {
  const state = signal<{ Loaded?: FunctionComponent<Props>; error?: ApiError }>({});
  let loading: Promise<unknown> | undefined;
  return function Lazy(props) {
    loading ??= load().then(
      (Loaded) => (state.value = { Loaded }),
      () =>
        (state.value = { error: new ApiError({ message: "Check that kontiki ui still runs, and reload the page." }) }),
    );
    const { Loaded, error } = state.value;
    return Loaded ? <Loaded {...props} /> : <Unavailable error={error} />;
  };
}
