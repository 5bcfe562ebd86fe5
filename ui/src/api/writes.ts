// Changes to objects.

import { listPath, objectPath, type Options, request } from "./http";
import type { KubeObject, Resource, Target } from "./types";

export interface WriteOptions {
  dryRun?: boolean;
  subresource?: string;
  onWarning?: (warning: string) => void;
}

const PATCH_TYPES = {
  merge: "application/merge-patch+json",
  strategic: "application/strategic-merge-patch+json",
  json: "application/json-patch+json",
  apply: "application/apply-patch+yaml",
};

function common({ dryRun, onWarning }: WriteOptions, force?: boolean): Options {
  return {
    query: { fieldManager: "kontiki-ui", fieldValidation: "Strict", dryRun: dryRun ? "All" : undefined, force },
    onWarning,
  };
}

export function create(
  resource: Resource,
  namespace: string,
  body: unknown,
  options: WriteOptions = {},
): Promise<KubeObject> {
  return request(listPath(resource, namespace), { ...common(options), method: "POST", body });
}

export function patch(
  target: Target,
  type: keyof typeof PATCH_TYPES,
  body: unknown,
  options: WriteOptions = {},
): Promise<KubeObject> {
  return request(objectPath(target, options.subresource), {
    ...common(options, type === "apply" || undefined),
    method: "PATCH",
    contentType: PATCH_TYPES[type],
    body,
  });
}

/** With a UID, a newer object of the same name is left alone. */
export async function remove(target: Target, uid: string | undefined, gracePeriodSeconds?: number): Promise<void> {
  const body = { propagationPolicy: "Background", preconditions: { uid }, gracePeriodSeconds };
  await request(objectPath(target), { method: "DELETE", body: { apiVersion: "v1", kind: "DeleteOptions", ...body } });
}

export async function evict(pod: Target, uid: string | undefined): Promise<void> {
  const metadata = { name: pod.name, namespace: pod.namespace };
  const body = { apiVersion: "policy/v1", kind: "Eviction", metadata, deleteOptions: { preconditions: { uid } } };
  await request(objectPath(pod, "eviction"), { method: "POST", body });
}
