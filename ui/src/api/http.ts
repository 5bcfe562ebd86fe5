// Requests and WebSockets to `kontiki ui`, which forwards them with the user's credentials.

import { signal } from "@preact/signals";

import { parseJson, toJson } from "../lib/json";
import { stored } from "../lib/storage";
import type { Resource, Status, Target } from "./types";

/** Browsers open six connections to a host. Requests that wait for a quorum must leave room for the masters' state. */
const CONCURRENT_MAX = 4;
const READ_TIMEOUT_MS = 30_000;
const WRITE_TIMEOUT_MS = 70_000;

export const secret = stored("secret");
/** Set when `kontiki ui` does not know this browser's secret. */
export const loggedOut = signal(false);

export class ApiError extends Error {
  /** The HTTP status; 0 if there was no response. */
  readonly code: number;
  readonly reason: string;
  readonly causes: string[];

  constructor(status: Status) {
    super(status.message || `The request failed with status ${status.code ?? 0}.`);
    this.code = status.code ?? 0;
    this.reason = status.reason ?? "";
    this.causes = status.details?.causes?.flatMap(({ message }) => message ?? []) ?? [];
  }

  static from(error: unknown): ApiError {
    if (error instanceof ApiError) return error;
    return new ApiError({ reason: "Invalid", message: error instanceof Error ? error.message : String(error) });
  }
}

export type Query = Record<string, string | number | boolean | undefined>;

export interface Options {
  method?: "POST" | "PUT" | "PATCH" | "DELETE";
  query?: Query;
  body?: unknown;
  /** A body that is not JSON. */
  text?: string;
  accept?: string;
  contentType?: string;
  /** Do not wait behind other requests. */
  urgent?: boolean;
  signal?: AbortSignal;
  onWarning?: (warning: string) => void;
}

export function withQuery(path: string, query: Query = {}): string {
  const parameters = new URLSearchParams();
  for (const [key, value] of Object.entries(query)) {
    if (value !== undefined && value !== "") parameters.set(key, String(value));
  }
  const text = parameters.toString();
  return text ? `${path}?${text}` : path;
}

export function listPath({ group, version, plural, namespaced }: Resource, namespace = ""): string {
  const scope = namespaced && namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  return `${group ? `/apis/${group}` : "/api"}/${version}${scope}/${plural}`;
}

export function objectPath({ resource, namespace, name }: Target, subresource = ""): string {
  return `${listPath(resource, namespace)}/${encodeURIComponent(name)}${subresource && `/${subresource}`}`;
}

let running = 0;
const waiting: (() => void)[] = [];

async function inTurn<T>(work: () => Promise<T>): Promise<T> {
  if (running < CONCURRENT_MAX) running += 1;
  else await new Promise<void>((resolve) => waiting.push(resolve));
  try {
    return await work();
  } finally {
    const next = waiting.shift();
    if (next) next();
    else running -= 1;
  }
}

async function send(path: string, options: Options): Promise<string> {
  options.signal?.throwIfAborted();
  const headers: Record<string, string> = { Accept: options.accept ?? "application/json" };
  if (secret.peek()) headers.Authorization = `Bearer ${secret.peek()}`;
  const body = options.body === undefined ? options.text : toJson(options.body);
  if (body !== undefined) headers["Content-Type"] = options.contentType ?? "application/json";
  let response: Response;
  let text: string;
  try {
    response = await fetch(withQuery(path, options.query), {
      method: options.method,
      headers,
      body,
      cache: "no-store",
      signal: AbortSignal.timeout(options.method ? WRITE_TIMEOUT_MS : READ_TIMEOUT_MS),
    });
    text = await response.text();
  } catch {
    throw new ApiError({ reason: "Disconnected", message: "kontiki ui does not respond. Check that it still runs." });
  }
  for (const [, warning = ""] of (response.headers.get("Warning") ?? "").matchAll(/299 \S+ "((?:[^"\\]|\\.)*)"/g)) {
    options.onWarning?.(warning.replace(/\\(.)/g, "$1"));
  }
  if (response.ok) return text;
  const error = new ApiError({ ...parseStatus(text), code: response.status });
  if (error.reason === "NoSession" && headers.Authorization === `Bearer ${secret.peek()}`) loggedOut.value = true;
  throw error;
}

export function parseStatus(text: string): Status {
  try {
    return { ...(JSON.parse(text) as Status) };
  } catch {
    return { message: text.slice(0, 500) };
  }
}

/** The JSON response; throws an `ApiError`. */
export async function request<T>(path: string, options: Options = {}): Promise<T> {
  const text = await (options.urgent ? send(path, options) : inTurn(() => send(path, options)));
  return parseJson(text || "null") as T;
}

export function openSocket(url: string, protocol: string): WebSocket {
  const socket = new WebSocket(`ws://${location.host}${url}`, [protocol, `kontiki.secret.${secret.peek()}`]);
  socket.binaryType = "arraybuffer";
  return socket;
}

/** Browsers report an error when a socket is closed during its handshake, so this waits for that to end. */
export function closeSocket(socket: WebSocket): void {
  socket.onmessage = socket.onclose = null;
  if (socket.readyState === WebSocket.CONNECTING) socket.onopen = () => socket.close();
  else socket.close();
}
