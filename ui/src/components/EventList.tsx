// Events, the newest first.

import { Bell } from "lucide-preact";
import { useMemo } from "preact/hooks";

import type { Snapshot } from "../api/feed";
import type { KubeEvent } from "../api/types";
import { compare, number, printable } from "../lib/format";
import { Age, Badge, Empty, ObjectLink, Unavailable } from "./basics";

function timeOf(event: KubeEvent): string {
  return (
    event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp ?? ""
  );
}

/** Times have whole seconds, so the order of writing decides within one. */
function newestFirst(a: KubeEvent, b: KubeEvent): number {
  const revision = (event: KubeEvent) => Number(event.metadata.resourceVersion);
  return compare(timeOf(b).slice(0, 19), timeOf(a).slice(0, 19)) || revision(b) - revision(a);
}

/** Sorts in batches, most of which are filtered out first: a large cluster has many events. */
function newest(events: KubeEvent[], limit: number): KubeEvent[] {
  let kept: KubeEvent[] = [];
  let oldest = "";
  for (const event of events) {
    if (timeOf(event) >= oldest) kept.push(event);
    if (kept.length < 10 * limit) continue;
    kept = kept.sort(newestFirst).slice(0, limit);
    oldest = timeOf(kept.at(-1) ?? event).slice(0, 19);
  }
  return kept.sort(newestFirst).slice(0, limit);
}

export function EventList({
  feed,
  limit,
  withObject,
}: {
  feed: Snapshot<KubeEvent>;
  limit: number;
  withObject?: boolean;
}) {
  const events = useMemo(
    () =>
      newest(
        feed.rows.map(({ object }) => object),
        limit,
      ),
    [feed, limit],
  );
  if (events.length === 0 && (feed.error || !feed.loaded)) return <Unavailable error={feed.error} />;
  if (events.length === 0) return <Empty icon={Bell} title="No recent events" />;
  return (
    <ul class="events">
      {events.map((event) => {
        const times = event.series?.count ?? event.count ?? 1;
        const reason = printable(event.reason ?? "");
        return (
          <li key={event.metadata.uid}>
            <div class="head">
              {event.type === "Warning" ? (
                <Badge tone="warn">
                  <span class="hidden">Warning: </span>
                  {reason}
                </Badge>
              ) : (
                <strong>{reason}</strong>
              )}
              {times > 1 && <span class="chip">×{number(times)}</span>}
              {withObject && <ObjectLink to={event.involvedObject} withKind />}
              <Age of={timeOf(event)} />
            </div>
            <p>{printable(event.message ?? "")}</p>
          </li>
        );
      })}
    </ul>
  );
}
