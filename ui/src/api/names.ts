// The names of all objects that the user may list, read once for each search.

import { useEffect, useState } from "preact/hooks";

import { targetOf } from "./discovery";
import { listPath, request } from "./http";
import { allowed } from "./permissions";
import type { Resource, Target } from "./types";
import type { Page } from "./watch";

const METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
const PAGE_SIZE = 2000;
/** It leaves connections for the view that the user goes to. */
const READERS = 2;

export interface Names {
  /** By the ID of their kind. */
  found: Map<string, Target[]>;
  /** The kinds whose list has failed. */
  failed: Resource[];
  done: boolean;
}

/** From all namespaces, or else from `namespace`. */
async function namesOf(resource: Resource, namespace: string, stop: AbortSignal): Promise<Target[]> {
  const scope = (await allowed("list", { resource })) ? "" : namespace;
  if (!(await allowed("list", { resource, namespace: scope }))) return [];

  const targets: Target[] = [];
  let page: Page | undefined;
  do {
    const query = { limit: PAGE_SIZE, continue: page?.metadata?.continue };
    page = await request<Page>(listPath(resource, scope), { accept: METADATA, query, signal: stop });
    targets.push(...(page.items ?? []).map((object) => targetOf(resource, object)));
  } while (page.metadata?.continue);
  return targets;
}

/** Reads the kinds in their order, once `wanted` is true. */
export function useNames(kinds: Resource[], namespace: string, wanted: boolean): Names {
  const [names, setNames] = useState<Names>({ found: new Map(), failed: [], done: false });
  const starts = wanted && kinds.length > 0;
  useEffect(() => {
    if (!starts) return;
    const stop = new AbortController();
    const queue = [...kinds];
    const read = async () => {
      for (let next = queue.shift(); next && !stop.signal.aborted; next = queue.shift()) {
        const resource = next;
        await namesOf(resource, namespace, stop.signal).then(
          (targets) => setNames((last) => ({ ...last, found: new Map(last.found).set(resource.id, targets) })),
          () => setNames((last) => ({ ...last, failed: [...last.failed, resource] })),
        );
      }
    };
    void Promise.all(Array.from({ length: READERS }, read)).then(() => setNames((last) => ({ ...last, done: true })));
    return () => stop.abort();
  }, [starts]);
  return names;
}
