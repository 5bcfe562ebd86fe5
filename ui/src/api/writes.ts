// Changes to objects.

import { capitalize } from "../lib/format";
import { ApiError, listPath, objectPath, type Options, request } from "./http";
import { noQuorum } from "./masters";
import type { KubeObject, Resource, Target } from "./types";

export interface WriteOptions {
  dryRun?: boolean;
  /** For an apply: take over the fields that others manage. */
  force?: boolean;
  subresource?: string;
  onWarning?: (warning: string) => void;
}

const PATCH_TYPES = {
  merge: "application/merge-patch+json",
  strategic: "application/strategic-merge-patch+json",
  json: "application/json-patch+json",
  apply: "application/apply-patch+yaml",
};

function common({ dryRun, force, onWarning }: WriteOptions): Options {
  return {
    query: { fieldManager: "kontiki-ui", fieldValidation: "Strict", dryRun: dryRun ? "All" : undefined, force },
    onWarning,
  };
}

/** A write that has timed out or lost its connection may be in a master's log, and be committed later. */
async function write<T>(path: string, options: Options): Promise<T> {
  try {
    return await request<T>(path, options);
  } catch (caught) {
    const { code, reason, message } = ApiError.from(caught);
    if (options.query?.dryRun || !(reason === "Disconnected" || code > 500)) throw caught;
    const unknown = "The outcome is unknown: the change may still take effect, so check before you repeat it.";
    const cause = noQuorum.peek() ? "The masters have no quorum." : capitalize(message);
    throw new ApiError({ code, reason, message: `${unknown} ${cause}` });
  }
}

export function create(
  resource: Resource,
  namespace: string,
  body: unknown,
  options: WriteOptions = {},
): Promise<KubeObject> {
  return write(listPath(resource, namespace), { ...common(options), method: "POST", body });
}

export function patch(
  target: Target,
  type: keyof typeof PATCH_TYPES,
  body: unknown,
  options: WriteOptions = {},
): Promise<KubeObject> {
  return write(objectPath(target, options.subresource), {
    ...common(options),
    method: "PATCH",
    contentType: PATCH_TYPES[type],
    body,
  });
}

/** With a UID, a newer object of the same name is left alone. */
export async function remove(target: Target, uid: string | undefined, gracePeriodSeconds?: number): Promise<void> {
  const body = { propagationPolicy: "Background", preconditions: { uid }, gracePeriodSeconds };
  await write(objectPath(target), { method: "DELETE", body: { apiVersion: "v1", kind: "DeleteOptions", ...body } });
}

export async function evict(pod: Target, uid: string | undefined): Promise<void> {
  const metadata = { name: pod.name, namespace: pod.namespace };
  const body = { apiVersion: "policy/v1", kind: "Eviction", metadata, deleteOptions: { preconditions: { uid } } };
  await write(objectPath(pod, "eviction"), { method: "POST", body });
}
