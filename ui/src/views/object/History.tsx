// The timeline of an object's revisions, each as a diff.

import { ChevronDown, ChevronRight, Clock } from "lucide-preact";
import { useRef, useState } from "preact/hooks";

import { request } from "../../api/http";
import { allowed, forbidden } from "../../api/permissions";
import type { Target } from "../../api/types";
import { Age, Empty, explain, Icon, Notice, Toggle, Unavailable } from "../../components/basics";
import { Diff, type DiffLine, DiffSize } from "../../components/Diff";
import { capitalize, count, printable } from "../../lib/format";
import { useLoad } from "../../lib/hooks";
import { navigate, objectHref, parameter } from "../../lib/router";

interface Revision {
  revision: number;
  type: "created" | "modified" | "deleted" | "oldest";
  time: string | null;
  manager: string | null;
  subresource: string | null;
  diff: DiffLine[];
}

interface Timeline {
  truncated: boolean;
  note: string;
  revisions: Revision[];
}

const TITLES = { created: "Created", modified: "Changed", deleted: "Deleted", oldest: "Oldest retained state" };

const isStatusChange = ({ type, subresource }: Revision) => type === "modified" && subresource === "status";

function Entry({ revision }: { revision: Revision }) {
  const { type, time, manager, subresource, diff } = revision;
  return (
    <li class={isStatusChange(revision) ? "status" : type}>
      <div class="head">
        <strong>{isStatusChange(revision) ? "Status changed" : TITLES[type]}</strong>
        {manager && (
          <span>
            by <code>{printable(manager)}</code>
          </span>
        )}
        {subresource && subresource !== "status" && <span class="chip">{printable(subresource)}</span>}
        {type === "modified" && <DiffSize lines={diff} />}
        <span class="muted end">
          {time && (
            <>
              <Age of={time} /> ·{" "}
            </>
          )}
          revision {revision.revision}
        </span>
      </div>
      {diff.length > 0 && <Diff lines={diff} limit={type === "modified" ? 40 : 12} />}
    </li>
  );
}

/** Consecutive status changes form one run; every other revision is a run of its own. */
function runsOf(revisions: Revision[]): Revision[][] {
  const runs: Revision[][] = [];
  for (const revision of revisions) {
    const last = runs.at(-1);
    if (isStatusChange(revision) && last?.every(isStatusChange)) last.push(revision);
    else runs.push([revision]);
  }
  return runs;
}

function Entries({ run }: { run: Revision[] }) {
  return (
    <>
      {run.map((revision) => (
        <Entry key={revision.revision} revision={revision} />
      ))}
    </>
  );
}

/** A rollout writes dozens of these, which would bury the change that began it. */
function StatusRun({ run }: { run: Revision[] }) {
  const [open, setOpen] = useState(false);
  return (
    <>
      <li class="status">
        <div class="head">
          <button type="button" class="quiet fold" aria-expanded={open} onClick={() => setOpen(!open)}>
            {count(run.length, "status change")}
            <Icon of={open ? ChevronDown : ChevronRight} size={14} />
          </button>
          <span class="muted end">
            revisions {run.at(-1)?.revision} to {run[0]?.revision}
          </span>
        </div>
      </li>
      {open && <Entries run={run} />}
    </>
  );
}

/** `version` is the object's current resource version; the timeline is read again when it changes. */
export function History({ target, version }: { target: Target; version: string | undefined }) {
  const { resource, namespace, name } = target;
  const [reveal, setReveal] = useState(false);
  const before = parameter("before");
  const latest = useRef(version);
  latest.current = version;
  const read = useRef<{ key: string; timeline: Promise<Timeline> } | undefined>(undefined);
  const load = async () => {
    for (const verb of ["get", "watch"]) if (!(await allowed(verb, target))) throw forbidden(verb, target);
    const key = `${reveal}/${before}/${latest.current}`;
    const query = { type: resource.id, namespace, name, before, reveal: reveal || undefined };
    if (read.current?.key !== key) read.current = { key, timeline: request<Timeline>("/ui/history", { query }) };
    return read.current.timeline.catch((error: { code?: number }) => {
      if (error.code !== 404) read.current = undefined;
      return Promise.reject(error as Error);
    });
  };
  const { value, error } = useLoad(`${reveal}/${before}`, load, 500);
  const showOlder = ({ revisions }: Timeline) =>
    navigate(objectHref(target, "history", { before: revisions.at(-1)?.revision }));

  if (error?.code === 404)
    return (
      <div class="card">
        <Empty icon={Clock} title="No history">
          <p>{explain(error)}</p>
        </Empty>
      </div>
    );
  return (
    <div class="card">
      <div class="toolbar">
        <span class="muted grow">{value && printable(capitalize(value.note))}</span>
        {before && <a href={objectHref(target, "history")}>Show the newest</a>}
        {resource.id === "secrets" && <Toggle label="Reveal values" checked={reveal} onChange={setReveal} />}
      </div>
      {!value && <Unavailable error={error} />}
      {value && error && <Notice tone="warn">This may be out of date. {explain(error)}</Notice>}
      {value && (
        <ol class="timeline" aria-label="Revisions">
          {runsOf(value.revisions).map((run) =>
            run.length > 1 && resource.id !== "pods" ? (
              <StatusRun key={run.at(-1)?.revision} run={run} />
            ) : (
              <Entries key={run.at(-1)?.revision} run={run} />
            ),
          )}
        </ol>
      )}
      {value?.truncated && (
        <button type="button" class="more" onClick={() => showOlder(value)}>
          Show older revisions
        </button>
      )}
    </div>
  );
}
