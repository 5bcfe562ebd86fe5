// The logs of a pod, or of all pods of a workload, merged.

import { ArrowDown, Download, FileText } from "lucide-preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import { targetOf } from "../../api/discovery";
import { type FeedQuery, useFeed } from "../../api/feed";
import { LogSet, type LogSource } from "../../api/logs";
import { can, forbidden } from "../../api/permissions";
import type { Pod, Resource } from "../../api/types";
import { Empty, Icon, Notice, Toggle, Unavailable } from "../../components/basics";
import { SearchBox, Select } from "../../components/fields";
import { compare, count, number, printable } from "../../lib/format";
import { lastLines, type LogLine } from "../../lib/logBuffer";
import { parameter, setParameters } from "../../lib/router";
import { statusesOf } from "./Containers";

const SOURCES_MAX = 30;
const WINDOW = 400;
const COLOURS = 6;

/** The containers that have a log. */
function sourcesOf(resource: Resource, pod: Pod, previous: boolean, withPod: boolean): LogSource[] {
  const statuses = statusesOf(pod.status);
  return statuses
    .filter(({ state, lastState }) => lastState?.terminated ?? (!previous && (state?.running ?? state?.terminated)))
    .map(({ name, state, restartCount }) => ({
      key: `${pod.metadata.uid}/${name}`,
      label: [withPod && pod.metadata.name, statuses.length > 1 && name].filter(Boolean).join("/"),
      pod: targetOf(resource, pod),
      container: name,
      run: `${restartCount}/${Boolean(state?.running)}`,
      running: Boolean(state?.running),
    }));
}

function download(lines: LogLine[], name: string): void {
  const text = lines.map(({ time, source, text }) => `${[time, source].filter(Boolean).join(" ")} ${text}\n`);
  const link = Object.assign(document.createElement("a"), {
    href: URL.createObjectURL(new Blob(text, { type: "text/plain" })),
    download: name,
  });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

function clock(time: string): string {
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? "" : `${date.toTimeString().slice(0, 8)}.${time.slice(20, 23)}`;
}

function Line({ line, pattern, colour }: { line: LogLine; pattern: RegExp | undefined; colour: number }) {
  return useMemo(() => {
    const text = printable(line.text);
    return (
      <div class="line">
        <span class="time">{clock(line.time)} </span>
        {line.source && <span class={`source c${colour}`}>{line.source} </span>}
        <span class="text">
          {pattern
            ? text.split(pattern).map((part, index) => (index % 2 ? <mark key={index}>{part}</mark> : part))
            : text}
        </span>
      </div>
    );
  }, [line, pattern, colour]);
}

/** Shows the last lines and follows them. Scrolling up holds the view still. */
function Output({ lines, pattern }: { lines: LogLine[]; pattern: RegExp | undefined }) {
  const element = useRef<HTMLDivElement>(null);
  const [held, setHeld] = useState<LogLine[] | undefined>(undefined);
  const [size, setSize] = useState(WINDOW);
  const position = useRef({ top: 0, fromEnd: 0 });
  const colours = useRef(new Map<string, number>()).current;
  const all = held ?? lines;
  const shown = lastLines(all, size);

  useLayoutEffect(() => {
    const box = element.current;
    if (!box) return;
    box.scrollTop = box.scrollHeight - (held ? position.current.fromEnd : 0);
    position.current.top = box.scrollTop;
  }, [all, size]);
  const follow = () => {
    setHeld(undefined);
    setSize(WINDOW);
  };
  const onScroll = ({ currentTarget: box }: { currentTarget: HTMLElement }) => {
    const [isUp, fromEnd] = [box.scrollTop < position.current.top, box.scrollHeight - box.scrollTop];
    position.current = { top: box.scrollTop, fromEnd };
    if (fromEnd - box.clientHeight < 8) follow();
    else if (isUp && !held) setHeld(lines);
  };
  const colourOf = (source: string) =>
    colours.get(source) ?? colours.set(source, colours.size % COLOURS).get(source) ?? 0;

  return (
    <div class="output">
      <div class="log" ref={element} role="log" aria-live="off" aria-label="Log lines" tabIndex={0} onScroll={onScroll}>
        {all.length > shown.length && (
          <button type="button" class="more" onClick={() => setSize(size + WINDOW)}>
            Show earlier lines ({number(all.length - shown.length)})
          </button>
        )}
        {shown.map((line) => (
          <Line key={line.id} line={line} pattern={pattern} colour={colourOf(line.source)} />
        ))}
      </div>
      {held && (
        <button type="button" class="primary follow" onClick={follow}>
          <Icon of={ArrowDown} size={15} />
          Follow
        </button>
      )}
    </div>
  );
}

export function Logs({ pods }: { pods: FeedQuery }) {
  const feed = useFeed<Pod>({ ...pods, whole: true });
  const mayRead = can("get", pods, "log");
  const [filter, container, previous] = [parameter("q"), parameter("container"), parameter("previous") === "true"];
  const names = useMemo(
    () => [...new Set(feed.rows.flatMap(({ object }) => statusesOf(object.status).map(({ name }) => name)))],
    [feed],
  );
  const sources = useMemo(() => {
    const newestFirst = feed.rows
      .map(({ object }) => object)
      .sort((a, b) => compare(b.metadata.creationTimestamp ?? "", a.metadata.creationTimestamp ?? ""));
    const all = newestFirst.flatMap((pod) => sourcesOf(pods.resource, pod, previous, !pods.name));
    return all.filter((source) => !container || source.container === container);
  }, [feed, container, previous]);

  const set = useMemo(() => new LogSet(previous), [container, previous]);
  useEffect(() => () => set.close(), [set]);
  useEffect(() => set.follow(mayRead ? sources.slice(0, SOURCES_MAX) : []), [set, sources, mayRead]);

  const pattern = useMemo(
    () => (filter ? new RegExp(`(${filter.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i") : undefined),
    [filter],
  );
  const all = set.lines.value;
  const lines = useMemo(() => (pattern ? all.filter(({ text }) => pattern.test(text)) : all), [all, pattern]);
  const [failure] = Object.entries(set.errors.value);

  if (mayRead === false)
    return (
      <div class="card">
        <Unavailable error={forbidden("read the logs of", pods)} />
      </div>
    );
  const nothing =
    all.length > 0
      ? "No line matches"
      : sources.length > 0
        ? "No output yet"
        : previous
          ? "No container has restarted"
          : "No container has started";
  return (
    <div class="panel">
      <div class="toolbar">
        <SearchBox
          label="Search the logs"
          value={filter}
          onInput={(q) => setParameters({ q })}
          onDone={() => document.querySelector<HTMLElement>(".log")?.focus()}
        />
        {(names.length > 1 || container) && (
          <Select
            bare
            label="Container"
            value={container}
            options={[["", "All containers"], ...names]}
            onChange={(name) => setParameters({ container: name })}
          />
        )}
        <Toggle
          label="Previous run"
          checked={previous}
          onChange={(on) => setParameters({ previous: on ? "true" : "" })}
        />
        <span class="muted count">
          {filter && `${number(lines.length)} of `}
          {count(all.length, "line")}
        </span>
        <button
          type="button"
          class="quiet"
          disabled={lines.length === 0}
          onClick={() => download(lines, `${pods.name ?? "pods"}.log`)}
        >
          <Icon of={Download} size={15} />
          Download
        </button>
      </div>
      {sources.length > SOURCES_MAX && (
        <Notice tone="idle">
          Showing the newest {SOURCES_MAX} of {number(sources.length)} containers.
        </Notice>
      )}
      {failure && (
        <Notice tone="warn">
          Cannot read {failure[0] || "the log"}: {printable(failure[1])}
        </Notice>
      )}
      {lines.length > 0 ? (
        <Output key={`${filter}/${container}/${previous}`} lines={lines} pattern={pattern} />
      ) : feed.loaded ? (
        <Empty icon={FileText} title={nothing} />
      ) : (
        <Unavailable error={feed.error} />
      )}
    </div>
  );
}
