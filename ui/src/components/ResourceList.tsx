// A live list of one kind, with its filter. The filter and the order are part of the URL.

import { Search } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useMemo, useRef } from "preact/hooks";

import { DeleteDialog } from "../actions/Delete";
import { pluralName, targetOf } from "../api/discovery";
import { type FeedQuery, useFeed } from "../api/feed";
import { useUsage } from "../api/metrics";
import { allowed } from "../api/permissions";
import type { Resource } from "../api/types";
import type { Row } from "../api/watch";
import { number } from "../lib/format";
import type { Bindings } from "../lib/keys";
import { podTone, ratioTone, toneOf, WORKLOADS } from "../lib/objects";
import { navigate, objectHref, parameter, setParameters } from "../lib/router";
import { type Column, columnsOf, filterRows, sortRows, usageColumns } from "../lib/rows";
import { Badge, Empty, explain, Notice, type Parent, Unavailable } from "./basics";
import { SearchBox } from "./fields";
import { openDialog, toast } from "./overlays";
import { Table } from "./Table";

/** Above this, reading the usage of every row every few seconds costs more than it tells. */
const USAGE_ROWS_MAX = 2000;
const SLOW_USAGE_SECONDS = 15;

function decorate({ id }: Resource, { name }: Column, row: Row, text: string): ComponentChildren {
  if (!text)
    return (
      <span class="faint" aria-hidden="true">
        –
      </span>
    );
  if (name === "Status") return <Badge tone={id === "pods" ? podTone(text, row.object) : toneOf(text)}>{text}</Badge>;
  if (name === "Type" && text === "Warning") return <Badge tone="warn">{text}</Badge>;
  if (name === "Restarts" && text !== "0") return <span class="warn">{text}</span>;
  const tone = name === "Ready" && id !== "pods" ? ratioTone(text) : undefined;
  return tone ? <Badge tone={tone}>{text}</Badge> : text;
}

function rowKeys(resource: Resource, { object }: Row): Bindings {
  const target = targetOf(resource, object);
  const go = (tab: string) => () => navigate(objectHref(target, tab));
  const remove = async () => {
    if (await allowed("delete", target)) openDialog(<DeleteDialog target={target} object={object} />);
    else toast(`You do not have permission to delete ${target.name}.`, "warn");
  };
  return {
    ...{ d: go(""), y: go("yaml"), e: go("edit"), v: go("events"), h: go("history"), Delete: remove, "Mod+d": remove },
    l: resource.id === "pods" || WORKLOADS.includes(resource.id) ? go("logs") : undefined,
    p: [...WORKLOADS, "services", "nodes", "namespaces"].includes(resource.id) ? go("pods") : undefined,
    s: resource.id === "pods" ? go("terminal") : undefined,
  };
}

/** The way to an object that is in no list any more. */
function HistoryHint({ query: { resource, namespace = "" }, name }: { query: FeedQuery; name: string }) {
  if (!/^[a-z0-9][a-z0-9.:-]*$/.test(name)) return null;
  if (resource.namespaced && !namespace)
    return <p class="footnote">If {name} was deleted, choose its namespace to see its history.</p>;
  return (
    <p class="footnote">
      If it was deleted, see the <a href={objectHref({ resource, namespace, name }, "history")}>history of {name}</a>.
    </p>
  );
}

interface Props extends Parent {
  query: FeedQuery;
  /** Explains a list without rows. */
  empty: ComponentChildren;
  initialKey?: string;
}

/** `children` go into the toolbar. */
export function ResourceList({ query, empty, initialKey, children }: Props) {
  const { resource, namespace, labels, fields } = query;
  const feed = useFeed(query);
  const hasUsage = feed.loaded && feed.rows.length > 0 && feed.rows.length <= USAGE_ROWS_MAX;
  const usage = useUsage(
    hasUsage && (resource.id === "pods" || resource.id === "nodes")
      ? { of: resource.id, namespace, labels }
      : undefined,
    // Metrics cannot be selected by node, so those of all pods are read.
    fields ? SLOW_USAGE_SECONDS : undefined,
  );
  const printed = useMemo(() => columnsOf(query, feed.columns), [resource, feed.columns, namespace, fields]);
  const columns = useMemo(
    () => (usage.value?.size ? [...printed.slice(0, -1), ...usageColumns(usage.value), ...printed.slice(-1)] : printed),
    [printed, usage.value],
  );

  const filter = parameter("q");
  const order = parameter("sort") || (resource.id === "events" ? "Last Seen" : "Name");
  const sort = { name: order.replace(/^-/, ""), descending: order.startsWith("-") };
  const by = columns.find(({ name }) => name === sort.name);
  const previous = useRef<Row[]>([]);
  const sorted = useMemo(
    () => (by ? sortRows(feed.rows, by, sort.descending, previous.current) : feed.rows),
    [feed, by, sort.descending],
  );
  previous.current = sorted;
  const rows = useMemo(() => filterRows(sorted, filter), [sorted, filter]);
  const enter = useRef<(() => void) | undefined>(undefined);
  const name = pluralName(resource);
  const isNamed = rows.some(({ object }) => object.metadata.name === filter.trim());
  const isKnown = feed.rows.length > 0 || (feed.loaded && !feed.error);

  return (
    <div class="panel">
      <div class="toolbar">
        <SearchBox
          label="Filter"
          value={filter}
          onInput={(q) => setParameters({ q })}
          onDone={() => enter.current?.()}
        />
        {children}
        <span class="muted count">
          {isKnown &&
            `${filter ? `${number(rows.length)} of ` : ""}${number(feed.rows.length)}${feed.loaded ? "" : " so far"}`}
        </span>
      </div>
      {feed.error && feed.rows.length > 0 && (
        <Notice tone="warn">This list may be out of date. {explain(feed.error)}</Notice>
      )}
      {!isKnown ? (
        <Unavailable error={feed.error} />
      ) : feed.rows.length === 0 ? (
        <Empty title={`No ${name}`}>{empty}</Empty>
      ) : rows.length === 0 ? (
        <Empty icon={Search} title="Nothing matches the filter">
          <p>
            Every word must occur in a row. <code>app=web</code> matches a label, and <code>!running</code> excludes a
            word.
          </p>
        </Empty>
      ) : (
        <Table
          key={`${namespace}/${labels}/${fields}`}
          label={name}
          columns={columns}
          rows={rows}
          sort={sort}
          onSort={(column) => setParameters({ sort: order === column ? `-${column}` : column })}
          hrefOf={({ object }) => objectHref(targetOf(resource, object))}
          renderCell={(column, row, text) => decorate(resource, column, row, text)}
          keysFor={(row) => rowKeys(resource, row)}
          enter={enter}
          initialKey={initialKey}
        />
      )}
      {isKnown && !isNamed && <HistoryHint query={query} name={filter.trim()} />}
    </div>
  );
}
