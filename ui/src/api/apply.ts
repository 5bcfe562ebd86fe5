// Creating the objects of a file, or updating those that exist, with a dry run first.

import type { Change } from "../components/Review";
import { equal } from "../lib/patch";
import { encoded, isSecret, masked } from "../lib/secrets";
import { fieldSelector } from "../lib/selector";
import { sleep } from "../lib/time";
import { diffText, editable, toYaml } from "../lib/yaml";
import { discover, resourceInVersion, targetOf } from "./discovery";
import { ApiError, listPath, objectPath, request } from "./http";
import type { Manifest } from "./manifests";
import { allowed } from "./permissions";
import type { KubeObject, Target } from "./types";
import { create, patch, type WriteOptions } from "./writes";

/** How long a CRD of the same file may take to be served. */
const DISCOVERY_ATTEMPTS = 20;

export interface Step extends Change {
  manifest: Manifest;
  exists: boolean;
  /** Set once it has been written, so that a second attempt goes on after it. */
  written?: Target;
}

const nameOf = ({ kind, metadata }: Manifest) => `${kind} ${metadata.name ?? "with a generated name"}`;

function locate(manifest: Manifest, namespace: string): Target | undefined {
  const resource = resourceInVersion(manifest.apiVersion, manifest.kind);
  return (
    resource && {
      resource,
      namespace: resource.namespaced ? manifest.metadata.namespace || namespace : "",
      name: manifest.metadata.name,
    }
  );
}

async function find(target: Target): Promise<KubeObject | undefined> {
  if (!target.name || !(await allowed("get", target))) return undefined;

  // The browser logs a 404 as an error, which a list avoids.
  if (await allowed("list", { ...target, collection: true })) {
    const query = { fieldSelector: fieldSelector({ "metadata.name": target.name }) };
    const { items } = await request<{ items?: unknown[] }>(listPath(target.resource, target.namespace), { query });
    if (!items?.length) return undefined;
  }
  return request<KubeObject>(objectPath(target)).catch((error: unknown) => {
    if (ApiError.from(error).code === 404) return undefined;
    throw error;
  });
}

/**
 * A new object is applied too, because a later apply removes only the fields that an apply has set. It is posted if
 * the user could not have seen that it exists, or may not patch it.
 */
async function write(
  target: Target,
  { manifest, exists }: Pick<Step, "manifest" | "exists">,
  options: WriteOptions,
): Promise<KubeObject> {
  const applies = exists || (target.name && (await allowed("get", target)) && (await allowed("patch", target)));
  try {
    return await (applies
      ? patch(target, "apply", manifest, { ...options, force: exists })
      : create(target.resource, target.namespace, manifest, options));
  } catch (caught) {
    const { code, reason, message } = ApiError.from(caught);
    throw new ApiError({
      code,
      reason,
      message: message.includes(`"${target.name}"`) ? message : `${nameOf(manifest)}: ${message}`,
    });
  }
}

function shown(object: KubeObject | undefined): string {
  return object ? toYaml(editable(isSecret(object) ? masked(object) : object)) : "";
}

/** An earlier new object of the file that this one cannot be checked without. */
function prerequisite(manifest: Manifest, target: Target | undefined, earlier: Step[]): Step | undefined {
  return earlier.find(({ exists, manifest: { kind, metadata, spec } }) => {
    if (target) return !exists && kind === "Namespace" && metadata.name === target.namespace;
    return (
      kind === "CustomResourceDefinition" &&
      (spec as { names?: { kind?: string } } | undefined)?.names?.kind === manifest.kind
    );
  });
}

export async function dryRun(manifests: Manifest[], namespace: string): Promise<Step[]> {
  if (manifests.some((manifest) => !locate(manifest, namespace))) await discover();
  const steps: Step[] = [];
  for (const manifest of manifests.map(encoded)) {
    const target = locate(manifest, namespace);
    const needed = prerequisite(manifest, target, steps);
    if (!target && !needed)
      throw new Error(`The cluster does not serve the kind ${manifest.kind} in ${manifest.apiVersion}.`);
    const warnings = needed ? [`Not checked: it needs the ${nameOf(needed.manifest)}, which does not exist yet.`] : [];
    const before = target && !needed ? await find(target) : undefined;
    const exists = before !== undefined;
    const after =
      target && !needed
        ? await write(target, { manifest, exists }, { dryRun: true, onWarning: (it) => warnings.push(it) })
        : manifest;
    if (exists && isSecret(manifest) && !equal(editable(before), editable(after)) && shown(before) === shown(after)) {
      warnings.push("Its hidden values would change.");
    }
    const title = `${exists ? "Update" : "Create"} ${nameOf(manifest)}${target?.namespace ? ` in ${target.namespace}` : ""}`;
    steps.push({ title, manifest, exists, warnings, diff: diffText(shown(before), shown(after)) });
  }
  return steps;
}

export async function apply(steps: Step[], namespace: string): Promise<void> {
  for (const step of steps.filter(({ written }) => !written)) {
    for (let attempt = 0; !locate(step.manifest, namespace) && attempt < DISCOVERY_ATTEMPTS; attempt += 1) {
      await sleep(250);
      await discover();
    }
    const target = locate(step.manifest, namespace);
    try {
      if (!target)
        throw new Error(`The cluster does not serve the kind ${step.manifest.kind} in ${step.manifest.apiVersion}.`);
      if (!step.exists && (await find(target)))
        throw new Error(`The ${nameOf(step.manifest)} exists by now. Go back, and review the update.`);
      step.written = targetOf(target.resource, await write(target, step, {}));
    } catch (error) {
      const done = steps.filter(({ written }) => written).map(({ manifest }) => nameOf(manifest));
      throw done.length > 0
        ? new Error(`${ApiError.from(error).message}\nAlready written: ${done.join(", ")}.`)
        : error;
    }
  }
}
