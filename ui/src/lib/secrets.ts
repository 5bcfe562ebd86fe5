// A Secret's values: hidden, as text, and in base64 as they are stored.

import type { KubeObject, Labels } from "../api/types";
import { LAST_APPLIED } from "./objects";
import { isMap } from "./patch";

type Secret = KubeObject & { data?: Labels; stringData?: Labels };

export const isSecret = ({ apiVersion, kind }: KubeObject): boolean => apiVersion === "v1" && kind === "Secret";

/** A copy without its values, which kubectl also keeps in an annotation. */
export function masked(secret: Secret): KubeObject {
  const copy = structuredClone(secret);
  for (const values of [copy.data, copy.stringData]) for (const key in values) values[key] = "(hidden)";
  if (copy.metadata.annotations?.[LAST_APPLIED]) copy.metadata.annotations[LAST_APPLIED] = "(hidden)";
  return copy;
}

/** Undefined if the bytes are not UTF-8. */
export function decodeBase64(encoded: string): string | undefined {
  try {
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    return decoder.decode(Uint8Array.from(atob(encoded), (byte) => byte.charCodeAt(0)));
  } catch {
    return undefined;
  }
}

function encodeBase64(text: string): string {
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

const mapOf = (entries: (readonly [string, unknown])[]) =>
  entries.length > 0 ? Object.fromEntries(entries) : undefined;

/** A stored Secret with the values that are text under `stringData`. Any other object stays as it is. */
export function decoded<T extends Secret>(object: T): T {
  if (!isSecret(object)) return object;
  const values = Object.entries(object.data ?? {}).map(([key, encoded]) => {
    return { key, encoded, text: decodeBase64(encoded ?? "") };
  });
  const binary = values.filter(({ text }) => text === undefined).map(({ key, encoded }) => [key, encoded] as const);
  const texts = values.filter(({ text }) => text !== undefined).map(({ key, text }) => [key, text] as const);
  return { ...object, data: mapOf(binary), stringData: mapOf(texts) };
}

/**
 * The reverse, for a manifest. `stringData` is never stored, so neither a conflict with a concurrent change nor the
 * removal of a key would show in it.
 */
export function encoded<T extends Secret>(manifest: T): T {
  if (!isSecret(manifest) || !isMap(manifest.stringData)) return manifest;
  const added = Object.entries<unknown>(manifest.stringData).map(([key, text]) => {
    if (typeof text !== "string") throw new Error(`The value of stringData.${key} must be text: put it in quotes.`);
    return [key, encodeBase64(text)] as const;
  });
  return { ...manifest, data: mapOf([...Object.entries(manifest.data ?? {}), ...added]), stringData: undefined };
}
