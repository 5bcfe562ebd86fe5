// The state of the Raft group, and its recent past.

import { batch, computed, signal } from "@preact/signals";

import { repeat } from "../lib/time";
import { ApiError, loggedOut, request } from "./http";

export type Role = "leader" | "follower" | "learner" | "no-leader" | "silent";

export interface Member {
  id: string;
  name: string;
  address: string;
  voter: boolean;
  /** It only votes, and serves no API. */
  tieBreaker?: boolean;
  zone: string | null;
  role: Role;
  version: string | null;
  state: {
    term: number;
    applied: number;
    lag: number;
    sizeBytes: number;
    fsyncP99Micros: number | null;
    alarms: string[];
  } | null;
}

export interface Backup {
  summary: string;
  problems: { failing: boolean; message: string; fix: string }[];
}

export interface Masters {
  quorum: boolean;
  leader: string | null;
  term: number;
  mayFail: number;
  /** Which zones may fail. Null if no master has one. */
  zones: string | null;
  warnings: string[];
  /** Null until a master has reported on backups. */
  backup: Backup | null;
  /** The user may not see the members. */
  denied: boolean;
  reachable: number;
  members: Member[];
}

export interface RoleSpan {
  role: Role;
  from: number;
  to: number;
}

const POLL_MS = 500;
/** An election takes less than this, and is no outage. */
const ELECTION_MS = 1500;
export const ROLES_KEPT_MS = 120_000;

export const masters = signal<Masters | undefined>(undefined);
/** Set while `kontiki ui` itself does not respond. */
export const disconnected = signal(false);
/** The roles that each member had while this page was looking, by name. */
export const roleHistory = signal<ReadonlyMap<string, RoleSpan[]>>(new Map());
const leaderlessFor = signal(0);
export const noQuorum = computed(() => leaderlessFor.value > ELECTION_MS);
/** The names of the masters that do not respond, with commas between them. */
export const silentMasters = computed(() => {
  const silent = masters.value?.members.filter(({ role }) => role === "silent") ?? [];
  return silent.map(({ name }) => name).join(", ");
});

function extend(spans: RoleSpan[], role: Role, time: number): RoleSpan[] {
  const kept = spans.filter(({ to }) => to > time - ROLES_KEPT_MS);
  const last = kept.at(-1);
  // A hidden page does not poll, and knows nothing about that time.
  if (!last || time - last.to > 5000) return [...kept, { role, from: time - POLL_MS, to: time }];
  return last.role === role
    ? [...kept.slice(0, -1), { ...last, to: time }]
    : [...kept, { role, from: last.to, to: time }];
}

export function watchMasters(stop: AbortSignal): void {
  let lastQuorum = 0;
  void repeat(POLL_MS, stop, async () => {
    if (loggedOut.peek()) return;
    try {
      const state = await request<Masters>("/ui/masters", { urgent: true });
      const [time, before] = [Date.now(), roleHistory.peek()];
      if (state.quorum) lastQuorum = time;
      batch(() => {
        masters.value = state;
        disconnected.value = false;
        leaderlessFor.value = time - lastQuorum;
        roleHistory.value = new Map(
          state.members.map(({ name, role }) => [name, extend(before.get(name) ?? [], role, time)]),
        );
      });
    } catch (error) {
      disconnected.value = ApiError.from(error).reason === "Disconnected";
    }
  });
}
