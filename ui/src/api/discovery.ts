// The kinds that the cluster serves.

import { signal } from "@preact/signals";

import { capitalize } from "../lib/format";
import { repeat } from "../lib/time";
import { ApiError, loggedOut, request } from "./http";
import type { KubeObject, Resource, Target } from "./types";

interface GroupList {
  items?: {
    metadata: { name?: string };
    versions?: {
      version: string;
      resources?: {
        resource: string;
        responseKind?: { kind: string };
        scope: string;
        verbs?: string[];
        shortNames?: string[];
        subresources?: { subresource: string }[];
      }[];
    }[];
  }[];
}

const ACCEPT = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
/** Other names for objects that are listed elsewhere. */
const DUPLICATE_GROUPS = ["extensions", "events.k8s.io", "metrics.k8s.io"];

const REFRESH_MS = 15_000;
const RETRY_MS = 2000;

/** Every version of every kind, the preferred version first. */
let served: Resource[] = [];
/** The preferred version of each kind, by ID. */
export const resources = signal<ReadonlyMap<string, Resource> | undefined>(undefined);

/** Why the last attempt failed. */
export const discoveryError = signal<ApiError | undefined>(undefined);

function flatten({ items = [] }: GroupList): Resource[] {
  return items.flatMap(({ metadata: { name: group = "" }, versions = [] }) =>
    versions.flatMap(({ version, resources = [] }) =>
      resources.map((entry) => ({
        id: group ? `${entry.resource}.${group}` : entry.resource,
        group,
        version,
        plural: entry.resource,
        kind: entry.responseKind?.kind ?? "",
        namespaced: entry.scope === "Namespaced",
        verbs: entry.verbs ?? [],
        shortNames: entry.shortNames ?? [],
        subresources: entry.subresources?.map(({ subresource }) => subresource) ?? [],
      })),
    ),
  );
}

export async function discover(): Promise<void> {
  const lists = await Promise.all(["/api", "/apis"].map((path) => request<GroupList>(path, { accept: ACCEPT })));
  const found = lists.flatMap(flatten).filter(({ kind }) => kind);
  if (resources.peek() && JSON.stringify(found) === JSON.stringify(served)) return;
  served = found;
  const preferred = new Map<string, Resource>();
  for (const resource of found) if (!preferred.has(resource.id)) preferred.set(resource.id, resource);
  resources.value = preferred;
}

export function keepDiscovering(stop: AbortSignal): void {
  let succeeded = 0;
  void repeat(RETRY_MS, stop, async () => {
    if (loggedOut.peek() || Date.now() - succeeded < REFRESH_MS) return;
    try {
      await discover();
      succeeded = Date.now();
      discoveryError.value = undefined;
    } catch (error) {
      discoveryError.value = ApiError.from(error);
    }
  });
}

export function resourceById(id: string): Resource | undefined {
  return resources.value?.get(id);
}

/** The kinds that have a list view. */
export function listable(): Resource[] {
  const all = [...(resources.value?.values() ?? [])];
  return all.filter(({ verbs, group }) => verbs.includes("list") && !DUPLICATE_GROUPS.includes(group));
}

export function apiVersionOf({ group, version }: Resource): string {
  return group ? `${group}/${version}` : version;
}

/** Exactly this version, for writing a manifest. */
export function resourceInVersion(apiVersion: string, kind: string): Resource | undefined {
  return served.find((resource) => resource.kind === kind && apiVersionOf(resource) === apiVersion);
}

/** What an owner reference, an event or a finding points to. */
export function resolve(reference: {
  apiVersion?: string;
  kind?: string;
  namespace?: string;
  name?: string;
}): Target | undefined {
  const { apiVersion = "v1", kind, namespace = "", name } = reference;
  const group = apiVersion.includes("/") ? apiVersion.split("/")[0] : "";
  const resource = [...(resources.value?.values() ?? [])].find((it) => it.group === group && it.kind === kind);
  return resource && name ? { resource, namespace: resource.namespaced ? namespace : "", name } : undefined;
}

export function targetOf(resource: Resource, { metadata }: KubeObject): Target {
  return { resource, namespace: metadata.namespace ?? "", name: metadata.name };
}

/** The plural with the kind's capitals: NetworkPolicies. */
export function pluralName({ kind, plural }: Resource): string {
  let shared = 0;
  while (shared < kind.length && kind.charAt(shared).toLowerCase() === plural.charAt(shared)) shared += 1;
  return capitalize(kind.slice(0, shared) + plural.slice(shared));
}
