// The URL is the state of every view.

import { computed, signal } from "@preact/signals";

import { type Query, withQuery } from "../api/http";
import type { Target } from "../api/types";

const url = signal(new URL(location.href));
/** Asked before a view with unsaved text is left. */
let mayLeave: (() => boolean) | undefined;

let previousPath = "";
/** The filter and order that each list had when it was last shown, by its path. */
const listQueries = new Map<string, Query>();

function show(next: URL): void {
  const { pathname, searchParams } = url.peek();
  if (pathname !== next.pathname) {
    previousPath = pathname;
    if (/^\/resources\/[^/]+$/.test(pathname)) listQueries.set(pathname, Object.fromEntries(searchParams));
  }
  url.value = next;
}

export const path = computed(() => url.value.pathname);
/** The chosen namespace; empty for all. */
export const namespace = computed(() => parameter("namespace"));

export function parameter(name: string): string {
  return url.value.searchParams.get(name) ?? "";
}

/** The decoded parts of the path; undefined if it is malformed. */
export function segments(): string[] | undefined {
  return decode(path.value);
}

function decode(text: string): string[] | undefined {
  try {
    return text.split("/").filter(Boolean).map(decodeURIComponent);
  } catch {
    return undefined;
  }
}

/** A link that keeps the chosen namespace. */
export function href(to: string, query: Query = {}): string {
  return withQuery(to, { namespace: namespace.value, ...query });
}

export function listHref(type: string, query: Query = {}): string {
  return href(`/resources/${encodeURIComponent(type)}`, query);
}

/** The list as it was left. */
export function backHref(type: string): string {
  return listHref(type, { ...listQueries.get(`/resources/${encodeURIComponent(type)}`), namespace: namespace.value });
}

/** The row key of the object of this type that was shown just before. */
export function previousObject(type: string): string | undefined {
  const [, shown, scope, name] = decode(previousPath) ?? [];
  return shown === type && name ? `${scope === "-" ? "" : scope}/${name}` : undefined;
}

export function objectHref({ resource, namespace, name }: Target, tab = "", query: Query = {}): string {
  const parts = [resource.id, namespace || "-", name, tab].filter(Boolean);
  return href(`/resources/${parts.map(encodeURIComponent).join("/")}`, query);
}

export function navigate(to: string): void {
  const next = new URL(to, location.href);
  if (next.href === location.href) return;
  if (next.pathname !== path.peek() && mayLeave?.() === false) return;
  history.pushState(null, "", next);
  show(next);
}

let pendingWrite: ReturnType<typeof setTimeout> | undefined;

/** Changes parameters without a new entry in the history. */
export function setParameters(changes: Record<string, string>): void {
  const next = new URL(url.peek());
  for (const [key, value] of Object.entries(changes)) {
    if (value) next.searchParams.set(key, value);
    else next.searchParams.delete(key);
  }
  next.hash = "";
  url.value = next;
  const write = () => {
    if (url.peek() === next) history.replaceState(null, "", next);
  };
  clearTimeout(pendingWrite);
  try {
    write();
  } catch {
    // Safari limits the rate of changes, which fast typing can exceed.
    pendingWrite = setTimeout(write, 10_000);
  }
}

export function guardLeaving(guard: (() => boolean) | undefined): void {
  mayLeave = guard;
}

export function startRouter(): void {
  addEventListener("popstate", () => {
    if (location.pathname !== path.peek() && mayLeave?.() === false) history.pushState(null, "", url.peek());
    else show(new URL(location.href));
  });
  addEventListener("beforeunload", (event) => {
    if (mayLeave) event.preventDefault();
  });
  addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    const modified = event.metaKey || event.ctrlKey || event.shiftKey || event.altKey;
    if (!link || modified || event.defaultPrevented || link.target || link.download) return;
    if (link.origin !== location.origin || link.protocol !== location.protocol) return;
    event.preventDefault();
    navigate(link.href);
  });
}
