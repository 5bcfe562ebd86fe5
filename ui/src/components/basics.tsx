// Small parts that every view uses.

import {
  Circle,
  CircleCheck,
  CircleDashed,
  CircleX,
  Inbox,
  Info,
  Lock,
  type LucideIcon,
  TriangleAlert,
} from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useId } from "preact/hooks";

import { resolve } from "../api/discovery";
import type { ApiError } from "../api/http";
import { noQuorum } from "../api/masters";
import { capitalize, duration, printable } from "../lib/format";
import type { Tone } from "../lib/objects";
import { objectHref } from "../lib/router";
import { now } from "../lib/time";

export interface Parent {
  children?: ComponentChildren;
}

const TONE_ICONS: Record<Tone, LucideIcon> = {
  good: CircleCheck,
  warn: TriangleAlert,
  bad: CircleX,
  busy: CircleDashed,
  idle: Circle,
};

export function Icon({ of: Shape, size = 16 }: { of: LucideIcon; size?: number }) {
  return <Shape size={size} aria-hidden="true" class="icon" />;
}

/** A status, told by shape and word as well as by colour. */
export function Badge({ tone, pill, children }: Parent & { tone: Tone; pill?: boolean }) {
  return (
    <span class={`badge ${tone} ${pill ? "pill" : ""}`}>
      <Icon of={TONE_ICONS[tone]} size={14} />
      <span>{children}</span>
    </span>
  );
}

export function Age({ of, suffix = " ago" }: { of: string | null | undefined; suffix?: string }) {
  if (!of || Number.isNaN(Date.parse(of))) return null;
  return (
    <time dateTime={of} title={new Date(of).toLocaleString()}>
      {duration(now.value - Date.parse(of)) + suffix}
    </time>
  );
}

export function Card({
  title,
  aside,
  flush,
  children,
}: Parent & { title: string; aside?: ComponentChildren; flush?: boolean }) {
  const id = useId();
  return (
    <section class="card" aria-labelledby={id}>
      <header>
        <h2 id={id}>{title}</h2>
        {aside && <div class="aside">{aside}</div>}
      </header>
      <div class={flush ? "flush" : "body"}>{children}</div>
    </section>
  );
}

export function Empty({ icon = Inbox, title, children }: Parent & { icon?: LucideIcon; title: string }) {
  return (
    <div class="empty">
      <Icon of={icon} size={28} />
      <strong>{title}</strong>
      {children}
    </div>
  );
}

export function Loading() {
  return (
    <p class="loading" role="status">
      Loading…
    </p>
  );
}

export function Notice({ tone, children }: Parent & { tone: Tone }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon of={tone === "idle" ? Info : TONE_ICONS[tone]} />
      <div>{children}</div>
    </div>
  );
}

export function explain(error: ApiError): string {
  const message = printable(capitalize(error.message));
  if (error.reason === "Unauthorized") return `The cluster refused the credentials of your kubeconfig. ${message}`;
  return message;
}

export function ErrorNotice({ error }: { error: ApiError | undefined }) {
  return error ? <Notice tone="bad">{explain(error)}</Notice> : null;
}

/** Stands in for what is not there yet, or cannot be read. */
export function Unavailable({ error }: { error: ApiError | undefined }) {
  if (!error) return <Loading />;
  const denied = error.code === 403;
  const title = denied ? "No permission" : noQuorum.value ? "Not available without a quorum" : "Could not be loaded";
  return (
    <div role="status">
      <Empty icon={denied ? Lock : TriangleAlert} title={title}>
        <p>{explain(error)}</p>
      </Empty>
    </div>
  );
}

export function Meter({ label, value, max, text }: { label: string; value: number; max: number; text: string }) {
  const percent = max > 0 ? Math.min(100, (100 * value) / max) : 0;
  return (
    <div class="meter">
      <span class="muted">{label}</span>
      <span class="amount">{text}</span>
      <span class="track" aria-hidden="true">
        <span class={percent > 90 ? "bad" : percent > 75 ? "warn" : ""} style={{ width: `${percent}%` }} />
      </span>
    </div>
  );
}

/** Lets a line break after a comma, colon or slash, rather than within a word. */
function breakable(text: string): ComponentChildren {
  return text.split(/(?<=[,:/])/).flatMap((part) => [part, <wbr />]);
}

/** Names and values; those without a value are left out. */
export function Facts({ items }: { items: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {items
        .filter(([, value]) => value || value === 0)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{typeof value === "string" ? breakable(printable(value)) : value}</dd>
          </div>
        ))}
    </dl>
  );
}

interface Reference {
  apiVersion?: string;
  kind?: string;
  namespace?: string;
  name?: string;
}

/** An object's name, as a link if its kind is served. */
export function ObjectLink({ to, withKind }: { to: Reference; withKind?: boolean }) {
  const target = resolve(to);
  const name = printable(to.name ?? "");
  return (
    <span class="object">
      {withKind && <span class="kind">{printable(to.kind ?? "")} </span>}
      {target ? <a href={objectHref(target)}>{name}</a> : name}
    </span>
  );
}

export function Toggle({
  label,
  checked,
  onChange,
}: {
  label: string;
  checked: boolean;
  onChange: (checked: boolean) => void;
}) {
  return (
    <label class="toggle">
      <input type="checkbox" checked={checked} onChange={(event) => onChange(event.currentTarget.checked)} />
      {label}
    </label>
  );
}
