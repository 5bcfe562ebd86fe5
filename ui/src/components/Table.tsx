// A table that draws only the rows in view, with a cursor that the keyboard moves.

import { ArrowDown, ArrowUp } from "lucide-preact";
import type { ComponentChildren, RefObject } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import type { Row } from "../api/watch";
import { printable } from "../lib/format";
import { type Bindings, useKeys } from "../lib/keys";
import { navigate } from "../lib/router";
import type { Column } from "../lib/rows";
import { now } from "../lib/time";
import { Icon } from "./basics";

/** As in the style sheet. */
const ROW_HEIGHT = 38;
const OVERSCAN = 4;
const CHARACTER_WIDTH = 7.4;
const CELL_PADDING = 28;
/** Below this, a shortened name tells too little. */
const TEXT_WIDTH_MIN = 110;
const NAME_END_LENGTH = 6;
const BADGE_COLUMNS = ["Status", "Ready", "Type"];

interface Props {
  label: string;
  columns: Column[];
  rows: Row[];
  sort: { name: string; descending: boolean };
  onSort: (name: string) => void;
  hrefOf: (row: Row) => string;
  renderCell: (column: Column, row: Row, text: string) => ComponentChildren;
  /** Shortcuts for the row under the cursor. */
  keysFor: (row: Row) => Bindings;
  /** The row that has the cursor at first. */
  initialKey?: string;
  /** Receives a function that puts the focus on the first row. */
  enter: RefObject<(() => void) | undefined>;
}

const sum = (widths: number[]): number => widths.reduce((a, b) => a + b, 0);

/** Shortens the text columns until the table fits. If that cannot be enough, as on a phone, the table scrolls instead. */
function squeeze(columns: Column[], widths: number[], room: number): number[] {
  const slack = columns.map(({ name, numeric }, index) =>
    numeric || BADGE_COLUMNS.includes(name) ? 0 : Math.max(0, (widths[index] ?? 0) - TEXT_WIDTH_MIN),
  );
  const share = (sum(widths) - room) / sum(slack);
  return share > 0 && share <= 1
    ? widths.map((width, index) => Math.floor(width - share * (slack[index] ?? 0)))
    : widths;
}

/** Widths that fit the text seen so far, so that they do not jump; the widest columns give way when room is short. */
function widthsOf(columns: Column[], sample: Row[], room: number, longest: Map<string, number>): number[] {
  const wanted = columns.map(({ name, text, numeric }) => {
    // Digits and units are wider than the average character.
    const extra = BADGE_COLUMNS.includes(name) ? 3 : numeric ? 1 : 0;
    const lengths = sample.map((row) => text(row, now.peek()).length + extra);
    longest.set(name, Math.max(longest.get(name) ?? name.length + 2, ...lengths));
    return Math.min(100, longest.get(name) ?? 0) * CHARACTER_WIDTH + CELL_PADDING;
  });
  const capped = (cap: number) =>
    wanted.map((width, index) => Math.min(width, index === 0 ? Math.max(cap, Math.min(0.66 * room, 380)) : cap));
  let cap = 800;
  while (cap > 180 && sum(capped(cap)) > room) cap -= 10;
  return capped(cap);
}

/** The columns that there is room for, and their widths. */
function useLayout(all: Column[], sample: Row[], room: number): { columns: Column[]; widths: number[] } {
  const longest = useRef(new Map<string, number>()).current;
  const fits = sum(widthsOf(all, sample, room, longest)) <= room;
  const columns = fits ? all : all.filter(({ spare }) => !spare);
  return { columns, widths: squeeze(columns, widthsOf(columns, sample, room, longest), room) };
}

function useViewport(scroller: RefObject<HTMLElement | null>) {
  const [view, setView] = useState({ top: 0, height: innerHeight, width: innerWidth });
  const measure = () => {
    if (!scroller.current) return;
    const { scrollTop, clientHeight: height, clientWidth: width } = scroller.current;
    const top = Math.floor(scrollTop / ROW_HEIGHT);
    setView((last) =>
      last.top === top && last.height === height && last.width === width ? last : { top, height, width },
    );
  };
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => requestAnimationFrame(measure));
    if (scroller.current) observer.observe(scroller.current);
    measure();
    return () => observer.disconnect();
  }, []);
  return { ...view, measure };
}

function Head({ columns, sort, onSort }: Pick<Props, "columns" | "sort" | "onSort">) {
  return (
    <tr aria-rowindex={1}>
      {columns.map(({ name, numeric, description }) => {
        const order = sort.name !== name ? undefined : sort.descending ? "descending" : "ascending";
        return (
          <th key={name} scope="col" aria-sort={order} class={numeric ? "numeric" : undefined}>
            <button type="button" title={description} onClick={() => onSort(name)}>
              {printable(name)}
              {order && <Icon of={sort.descending ? ArrowDown : ArrowUp} size={12} />}
            </button>
          </th>
        );
      })}
    </tr>
  );
}

/** Gives way in the middle, because the names of a workload's pods differ only at their ends. */
function Shortened({ name }: { name: string }) {
  return (
    <span class="shortened">
      <span>{name.slice(0, -NAME_END_LENGTH)}</span>
      {name.slice(-NAME_END_LENGTH)}
    </span>
  );
}

export function Table(props: Props) {
  const { label, rows, hrefOf, renderCell } = props;
  const scroller = useRef<HTMLDivElement>(null);
  const view = useViewport(scroller);
  const [cursorKey, setCursorKey] = useState<string | undefined>(undefined);
  const wantsFocus = useRef(false);

  const page = Math.ceil(view.height / ROW_HEIGHT);
  const first = Math.max(0, Math.min(view.top, rows.length - page) - OVERSCAN);
  const shown = rows.slice(first, first + page + 2 * OVERSCAN);
  const { columns, widths } = useLayout(props.columns, shown, view.width);
  const cursor = cursorKey === undefined ? -1 : rows.findIndex(({ key }) => key === cursorKey);
  const tabStop = shown.some(({ key }) => key === cursorKey) ? cursorKey : (rows[view.top] ?? shown[0])?.key;

  const focusCursor = () => {
    const link = scroller.current?.querySelector<HTMLElement>("tr.cursor a");
    link?.focus({ preventScroll: true });
    if (link) wantsFocus.current = false;
  };
  const moveTo = (wanted: number) => {
    const [index, element] = [Math.max(0, Math.min(rows.length - 1, wanted)), scroller.current];
    if (!element) return;
    element.scrollTop = Math.max(
      Math.min(element.scrollTop, index * ROW_HEIGHT),
      (index + 2) * ROW_HEIGHT - element.clientHeight,
    );
    view.measure();
    wantsFocus.current = true;
    if (index === cursor) focusCursor();
    setCursorKey(rows[index]?.key);
  };
  useLayoutEffect(() => {
    if (wantsFocus.current) focusCursor();
  });
  props.enter.current = () => moveTo(0);
  useLayoutEffect(() => {
    const index = rows.findIndex(({ key }) => key === props.initialKey);
    if (index >= 0) moveTo(index);
  }, []);

  // After its row is deleted, the cursor goes on from the same place.
  const lastIndex = useRef<number | undefined>(undefined);
  if (cursor >= 0) lastIndex.current = cursor;
  const step = (by: number) => () => moveTo(cursor < 0 ? (lastIndex.current ?? view.top) : cursor + by);
  const current = rows[cursor];
  useKeys({
    ...(current && props.keysFor(current)),
    ...{
      j: step(1),
      ArrowDown: step(1),
      k: step(-1),
      ArrowUp: step(-1),
      PageDown: step(page - 2),
      PageUp: step(2 - page),
    },
    ...{ Home: () => moveTo(0), End: () => moveTo(rows.length - 1) },
  });

  const open = (event: MouseEvent, row: Row) => {
    const isOwn = event.target instanceof Element && !event.target.closest("a");
    if (isOwn && getSelection()?.isCollapsed !== false) navigate(hrefOf(row));
  };
  const spacer = (count: number) => (
    <tr class="spacer" aria-hidden="true" style={{ height: `${count * ROW_HEIGHT}px` }} />
  );
  return (
    <div class="scroller" ref={scroller} onScroll={view.measure}>
      <table class="list" aria-label={label} aria-rowcount={rows.length + 1} style={{ minWidth: `${sum(widths)}px` }}>
        <colgroup>
          {widths.map((width, index) => (
            <col key={index} style={{ width: `${width}px` }} />
          ))}
        </colgroup>
        <thead>
          <Head {...props} columns={columns} />
        </thead>
        <tbody>
          {spacer(first)}
          {shown.map((row, offset) => (
            <tr
              key={row.key}
              aria-rowindex={first + offset + 2}
              class={row.key === cursorKey ? "cursor" : undefined}
              onClick={(event) => open(event, row)}
            >
              {columns.map((column, index) => {
                const text = printable(column.text(row, now.value));
                const title = text.length * CHARACTER_WIDTH + CELL_PADDING > (widths[index] ?? 0) ? text : undefined;
                return (
                  <td key={column.name} class={column.numeric ? "numeric" : undefined} title={title}>
                    {index > 0 ? (
                      renderCell(column, row, text)
                    ) : (
                      <a
                        href={hrefOf(row)}
                        tabIndex={row.key === tabStop ? 0 : -1}
                        aria-label={title}
                        onFocus={() => setCursorKey(row.key)}
                      >
                        {title ? <Shortened name={text} /> : text || printable(row.object.metadata.name)}
                      </a>
                    )}
                  </td>
                );
              })}
            </tr>
          ))}
          {spacer(rows.length - first - shown.length)}
        </tbody>
      </table>
    </div>
  );
}
