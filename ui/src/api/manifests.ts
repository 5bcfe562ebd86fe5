// The objects in a text. `kontiki ui` parses the YAML with the API's own reader.

import { isMap, type Json } from "../lib/patch";
import { request } from "./http";
import type { KubeObject } from "./types";

export type Manifest = KubeObject & Json & { apiVersion: string; kind: string };

function itemsOf(document: unknown): unknown[] {
  if (isMap(document) && document.kind === "List" && Array.isArray(document.items)) return document.items;
  return document === null ? [] : [document];
}

/** Throws an error that names the place of a mistake. */
export async function readManifests(text: string): Promise<Manifest[]> {
  const documents = await request<unknown[]>("/ui/yaml", { method: "POST", text, contentType: "application/yaml" });
  const values = documents.flatMap(itemsOf);
  if (values.length === 0) throw new Error("The YAML contains no object.");
  return values.map((value, index) => {
    const place = values.length > 1 ? `Object ${index + 1}` : "The object";
    if (!isMap(value) || typeof value.apiVersion !== "string" || typeof value.kind !== "string") {
      throw new Error(`${place} needs an apiVersion and a kind.`);
    }
    if (!isMap(value.metadata) || typeof (value.metadata.name ?? value.metadata.generateName) !== "string") {
      throw new Error(`${place} needs a metadata.name.`);
    }
    return value as Manifest;
  });
}
