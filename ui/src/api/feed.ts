// Live lists for components. Views that show the same list share one watch, and are drawn at a bounded rate.

import { signal } from "@preact/signals";
import { useLayoutEffect, useState } from "preact/hooks";

import { parseJson, toJson } from "../lib/json";
import { fieldSelector } from "../lib/selector";
import { paused } from "../lib/time";
import { ApiError, closeSocket, listPath, objectPath, openSocket, request, withQuery } from "./http";
import { allowed, forbidden } from "./permissions";
import type { KubeObject, Resource, Target } from "./types";
import { type ColumnDefinition, type Page, Reflector, type Row, type Source, type WatchEvent } from "./watch";

export interface FeedQuery {
  resource: Resource;
  namespace?: string;
  name?: string;
  labels?: string;
  fields?: string;
  /** Whole objects instead of their metadata. Pods are always whole. */
  whole?: boolean;
}

export interface Snapshot<T extends KubeObject = KubeObject> {
  columns: ColumnDefinition[];
  rows: Row<T>[];
  loaded: boolean;
  error?: ApiError;
}

const TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1,application/json";
const PAGE_SIZE = 500;
/** How long a watch outlives its last view, so that going back is instant. */
const LINGER_MS = 10_000;
const EMPTY: Snapshot<never> = { columns: [], rows: [], loaded: false };

function parametersOf({ resource, name, labels, fields, whole }: FeedQuery) {
  return {
    labelSelector: labels,
    fieldSelector: name ? fieldSelector({ "metadata.name": name }) : fields,
    // No cell tells whether a pod is ready: those of a lost node still say "Running" and "1/1".
    includeObject: whole || resource.id === "pods" ? "Object" : "Metadata",
  };
}

function sourceOf(query: FeedQuery, stop: AbortSignal): Source {
  const { resource, namespace = "", name } = query;
  const [path, parameters] = [listPath(resource, namespace), parametersOf(query)];
  const collection = { ...query, collection: true };
  const get = (name: string) =>
    request<Page>(objectPath({ resource, namespace, name }), {
      accept: TABLE,
      query: { includeObject: "Object" },
    }).catch((error: unknown) => {
      if (ApiError.from(error).code === 404) return { items: [] };
      throw error;
    });
  return {
    async list(token) {
      if (await allowed("list", collection)) {
        return request<Page>(path, {
          accept: TABLE,
          query: { ...parameters, limit: PAGE_SIZE, continue: token },
          signal: stop,
        });
      }
      if (name && (await allowed("get", query))) return get(name);
      throw forbidden(name ? "get" : "list", query);
    },
    canWatch: () => allowed("watch", collection),
    watch: (resourceVersion, onEvent) =>
      new Promise((resolve) => {
        if (stop.aborted) return resolve();
        const url = withQuery(path, { ...parameters, watch: true, allowWatchBookmarks: true, resourceVersion });
        const socket = openSocket(url, "kontiki.watch.table");
        const end = () => {
          stop.removeEventListener("abort", end);
          closeSocket(socket);
          resolve();
        };
        socket.onmessage = ({ data }: MessageEvent<string>) => {
          for (const line of data.split("\n")) if (line) onEvent(parseJson(line) as WatchEvent);
        };
        socket.onclose = end;
        stop.addEventListener("abort", end);
      }),
  };
}

const feeds = new Map<string, Feed>();

class Feed {
  readonly snapshot = signal<Snapshot>(EMPTY);
  private readonly stop = new AbortController();
  private readonly reflector: Reflector;
  private users = 0;
  private published = 0;
  private publishTimer?: ReturnType<typeof setTimeout>;
  private lingerTimer?: ReturnType<typeof setTimeout>;

  constructor(
    readonly key: string,
    query: FeedQuery,
  ) {
    this.reflector = new Reflector(sourceOf(query, this.stop.signal), () => this.schedule());
    void this.reflector.run(this.stop.signal);
  }

  /** Returns the function that releases it. */
  retain(): () => void {
    this.users += 1;
    clearTimeout(this.lingerTimer);
    return () => {
      this.users -= 1;
      if (this.users > 0) return;
      this.lingerTimer = setTimeout(() => {
        this.stop.abort();
        feeds.delete(this.key);
      }, LINGER_MS);
    };
  }

  private schedule(): void {
    const interval = this.reflector.rows.size > 2000 ? 250 : 80;
    this.publishTimer ??= setTimeout(() => this.publish(), this.published + interval - performance.now());
  }

  private publish(): void {
    this.publishTimer = undefined;
    this.published = performance.now();
    if (this.stop.signal.aborted) return;
    if (paused.peek() && this.snapshot.peek().loaded) return this.schedule();
    const { columns, rows, loaded, error } = this.reflector;
    this.snapshot.value = { columns, rows: [...rows.values()], loaded, error };
  }
}

/** The current rows of a list; empty while `query` is undefined. */
export function useFeed<T extends KubeObject = KubeObject>(query: FeedQuery | undefined): Snapshot<T> {
  const key = query && withQuery(listPath(query.resource, query.namespace), parametersOf(query));
  const [, setFeed] = useState<Feed>();
  useLayoutEffect(() => {
    if (!query || !key) return;
    const feed = feeds.get(key) ?? new Feed(key, query);
    feeds.set(key, feed);
    setFeed(feed);
    return feed.retain();
  }, [key]);
  return (feeds.get(key ?? "")?.snapshot.value ?? EMPTY) as Snapshot<T>;
}

/** One whole object: a list of one row, or of none if it does not exist. */
export function useObject<T extends KubeObject = KubeObject>(target: Target | undefined): Snapshot<T> {
  return useFeed<T>(target && { ...target, whole: true });
}

/** The text of a row's cell in the named column. */
export function cell(columns: ColumnDefinition[], row: Row, name: string): string {
  return cellText(row.cells[columns.findIndex((column) => column.name === name)]);
}

export function cellText(value: unknown): string {
  if (value === null || value === undefined || value === "<none>") return "";
  return typeof value === "string" ? value : toJson(value);
}
