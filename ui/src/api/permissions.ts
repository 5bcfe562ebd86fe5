// What the user may do. The cluster's authorizer answers, so the page offers exactly what would be allowed.

import { signal, type Signal } from "@preact/signals";

import { ApiError, request } from "./http";
import type { Resource } from "./types";

export interface Scope {
  resource: Resource;
  namespace?: string;
  name?: string;
  /** The request is for the list, with the name as its field selector. */
  collection?: boolean;
}

interface Answer {
  asked: number;
  promise: Promise<boolean>;
  value: Signal<boolean | undefined>;
}

const FRESH_MS = 30_000;
const RETRY_MS = 2000;
const ANSWERS_MAX = 2000;
const answers = new Map<string, Answer>();

function ask(verb: string, scope: Scope, subresource?: string): Answer {
  const { resource, namespace, name, collection } = scope;
  const resourceAttributes = {
    verb,
    group: resource.group,
    resource: resource.plural,
    subresource,
    // A request for a namespace counts as one inside it, but a request for the list of namespaces does not.
    namespace: (resource.id === "namespaces" && !collection ? name : resource.namespaced && namespace) || undefined,
    name,
  };
  const key = JSON.stringify(resourceAttributes);
  const known = answers.get(key);
  if (known && Date.now() - known.asked < FRESH_MS) return known;
  if (answers.size >= ANSWERS_MAX) answers.clear();
  const promise = request<{ status: { allowed: boolean } }>("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", {
    method: "POST",
    body: { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec: { resourceAttributes } },
  }).then(({ status }) => status.allowed);
  const answer = { asked: Date.now(), promise, value: known?.value ?? signal(undefined) };
  answers.set(key, answer);
  promise.then(
    (isAllowed) => (answer.value.value = isAllowed),
    () => {
      answer.asked = Date.now() - FRESH_MS + RETRY_MS;
      if (answer.value.peek() === undefined) setTimeout(() => ask(verb, scope, subresource), RETRY_MS + 100);
    },
  );
  return answer;
}

function serves(verb: string, { resource }: Scope, subresource?: string): boolean {
  return subresource ? resource.subresources.includes(subresource) : resource.verbs.includes(verb);
}

/** For rendering: undefined until the answer arrives, which renders the component again. */
export function can(verb: string, scope: Scope, subresource?: string): boolean | undefined {
  return serves(verb, scope, subresource) && ask(verb, scope, subresource).value.value;
}

/** If the review fails the answer is yes, and the request itself will tell. */
export async function allowed(verb: string, scope: Scope, subresource?: string): Promise<boolean> {
  return serves(verb, scope, subresource) && ask(verb, scope, subresource).promise.catch(() => true);
}

export function forbidden(verb: string, { resource, namespace, name }: Scope): ApiError {
  const what = name ? `the ${resource.kind} ${name}` : resource.id;
  const where = !resource.namespaced ? "" : namespace ? ` in the namespace ${namespace}` : " in all namespaces";
  return new ApiError({
    code: 403,
    reason: "Forbidden",
    message: `You do not have permission to ${verb} ${what}${where}.`,
  });
}
