// Follows the logs of a changing set of containers, and resumes each where its stream broke.

import { signal } from "@preact/signals";

import { LINES_MAX, type LogLine, LogReader, mergeLines } from "../lib/logBuffer";
import { backoff, paused, sleep } from "../lib/time";
import { closeSocket, objectPath, openSocket, parseStatus, withQuery } from "./http";
import type { Status, Target } from "./types";

export interface LogSource {
  /** The pod's UID and the container's name. */
  key: string;
  label: string;
  pod: Target;
  container: string;
  /** Changes when the container starts or exits. */
  run: string;
  running: boolean;
}

const TAIL_LINES = 2000;
const PUBLISH_MS = 150;
const LAST_LINES_MS = 3000;

interface Follower {
  source: LogSource;
  reader: LogReader;
  active: boolean;
  removed: boolean;
  /** Ends its current stream. */
  hangUp?: () => void;
}

export class LogSet {
  readonly lines = signal<LogLine[]>([]);
  /** Why a source cannot be read, by its label. */
  readonly errors = signal<Record<string, string>>({});
  private readonly followers = new Map<string, Follower>();
  private readonly stop = new AbortController();
  private pending: LogLine[] = [];
  private timer?: ReturnType<typeof setTimeout>;

  constructor(private readonly previous: boolean) {}

  /** The lines of a source that is gone stay, and its stream gets a moment to deliver the last ones. */
  follow(sources: LogSource[]): void {
    for (const [key, follower] of this.followers) {
      if (sources.some((source) => source.key === key)) continue;
      follower.removed = true;
      setTimeout(() => follower.hangUp?.(), LAST_LINES_MS);
      this.followers.delete(key);
      this.report(follower, undefined);
    }
    for (const source of sources) {
      const known = this.followers.get(source.key);
      const follower = known ?? { source, reader: new LogReader(source.label), active: false, removed: false };
      const hasNews = known?.source.run !== source.run;
      follower.source = source;
      this.followers.set(source.key, follower);
      if (hasNews && !follower.active) void this.run(follower);
    }
  }

  close(): void {
    this.stop.abort();
    clearTimeout(this.timer);
  }

  private async run(follower: Follower): Promise<void> {
    follower.active = true;
    for (let failures = 0; !this.stop.signal.aborted && !follower.removed;) {
      const [{ run, running }, started] = [follower.source, Date.now()];
      const failure = await this.stream(follower);
      failures = Date.now() - started > 5000 ? 1 : failures + 1;
      const isRefusal = failure?.code !== undefined && failure.code < 500 && failure.code !== 429;
      if (!failure || isRefusal || failures > 3) this.report(follower, failure?.message);
      const isOver = (!failure || isRefusal) && (this.previous || !running);
      if (isOver && follower.source.run === run) break;
      await sleep(backoff(failures), this.stop.signal);
    }
    follower.active = false;
  }

  /** Resolves when the stream ends, with the reason if it broke. */
  private stream(follower: Follower): Promise<Status | undefined> {
    const { source, reader } = follower;
    const from = reader.time ? { sinceTime: `${reader.time.slice(0, 19)}Z` } : { tailLines: TAIL_LINES };
    const query = {
      container: source.container,
      timestamps: true,
      [this.previous ? "previous" : "follow"]: true,
      ...from,
    };
    const socket = openSocket(withQuery(objectPath(source.pod, "log"), query), "kontiki.stream");
    reader.resume();
    return new Promise((resolve) => {
      let failure: Status | undefined;
      const end = () => {
        this.stop.signal.removeEventListener("abort", end);
        closeSocket(socket);
        resolve(failure);
      };
      socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
        if (typeof data === "string") {
          failure = parseStatus(data);
        } else {
          this.report(follower, undefined);
          this.add(reader.read(data));
        }
      };
      socket.onclose = ({ code }) => {
        if (code !== 1000) failure ??= { message: "The connection was interrupted." };
        if (!failure) this.add(reader.finish());
        end();
      };
      follower.hangUp = end;
      this.stop.signal.addEventListener("abort", end);
    });
  }

  private report({ source: { label }, removed }: Follower, message: string | undefined): void {
    const { [label]: before, ...others } = this.errors.peek();
    const after = removed ? undefined : message;
    if (before !== after) this.errors.value = after ? { ...others, [label]: after } : others;
  }

  private add(lines: LogLine[]): void {
    for (const line of lines) this.pending.push(line);
    if (this.pending.length > 2 * LINES_MAX) this.pending = mergeLines([], this.pending);
    this.timer ??= setTimeout(() => {
      this.timer = undefined;
      if (paused.peek() && this.lines.peek().length > 0) return this.add([]);
      this.lines.value = mergeLines(this.lines.peek(), this.pending.splice(0));
    }, PUBLISH_MS);
  }
}
