// Logging in with the one-time code of the link that `kontiki ui` opens.

import { signal } from "@preact/signals";

import { ApiError, loggedOut, request, secret } from "./http";

export interface Session {
  cluster: string;
  namespace: string;
  version: string;
}

export const session = signal<Session | undefined>(undefined);
export const username = signal("");
/** Why the link's code was refused. */
export const loginError = signal("");

export function linkCode(): string | null {
  return new URLSearchParams(location.hash.slice(1)).get("code");
}

/** Trades the link's code, if there is one, for a secret, and reads the session. */
export async function logIn(): Promise<void> {
  const code = linkCode();
  if (code !== null) {
    history.replaceState(null, "", location.pathname + location.search);
    try {
      secret.value = (await request<{ secret: string }>("/ui/login", { method: "POST", body: { code } })).secret;
    } catch (error) {
      // The secret of an earlier link may still be good.
      const { code, message } = ApiError.from(error);
      loginError.value = code === 401 ? "This link has been used or has expired." : message;
    }
  }
  loggedOut.value = !secret.value;
  if (secret.value) session.value = await request<Session>("/ui/session");
}

export async function loadUsername(): Promise<void> {
  const review = await request<{ status?: { userInfo?: { username?: string } } }>(
    "/apis/authentication.k8s.io/v1/selfsubjectreviews",
    { method: "POST", body: { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" } },
  );
  username.value = review.status?.userInfo?.username ?? "";
}
