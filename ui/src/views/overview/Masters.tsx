// The Raft group, live.

import { Crown } from "lucide-preact";

import {
  type Masters,
  masters,
  type Member,
  type Role,
  roleHistory,
  ROLES_KEPT_MS,
  type RoleSpan,
} from "../../api/masters";
import { Badge, Card, Facts, Icon, Loading, Notice } from "../../components/basics";
import { Prose } from "../../components/Causes";
import { count, number, printable } from "../../lib/format";
import type { Tone } from "../../lib/objects";

const ROLES: Record<Role, [Tone, string]> = {
  leader: ["good", "Leader"],
  follower: ["good", "Follower"],
  learner: ["good", "Spare"],
  "no-leader": ["warn", "No leader"],
  silent: ["bad", "Not responding"],
};

/** The member's roles since the page was opened, for at most two minutes. */
function RoleStrip({ spans }: { spans: RoleSpan[] }) {
  const end = spans.at(-1)?.to ?? 0;
  const start = Math.max(spans[0]?.from ?? 0, end - ROLES_KEPT_MS);
  const share = (milliseconds: number) => `${(100 * milliseconds) / (end - start || 1)}%`;
  const label = `Recent roles: ${spans.map(({ role }) => ROLES[role][1]).join(", then ")}`;
  return (
    <div class="strip" role="img" aria-label={label} title={label}>
      {spans.map(({ role, from, to }) => (
        <span
          key={from}
          class={role}
          style={{ left: share(Math.max(0, from - start)), width: share(to - Math.max(from, start)) }}
        />
      ))}
    </div>
  );
}

function MemberTile({ member }: { member: Member }) {
  const { name, address, zone, tieBreaker, role, version, state } = member;
  const [tone, text] = ROLES[role];
  const micros = state?.fsyncP99Micros ?? undefined;
  const figure = (value: number | undefined) => (value === undefined ? "–" : number(value));
  return (
    <li class={`member ${role}`} aria-label={`${name}: ${text}`}>
      <div class="spread">
        <span>
          <strong>{printable(name)}</strong>{" "}
          <span class="muted" title={version ? `Version ${version}` : undefined}>
            {address}
            {zone && ` in ${printable(zone)}`}
            {tieBreaker && ", tie-breaker"}
          </span>
        </span>
        {role === "leader" ? (
          <span class="badge pill leader">
            <Icon of={Crown} size={14} />
            {text}
          </span>
        ) : (
          <Badge pill tone={role === "follower" ? "idle" : tone}>
            {text}
          </Badge>
        )}
      </div>
      <Facts
        items={[
          ["Term", figure(state?.term)],
          ["Applied", figure(state?.applied)],
          ["Lag", figure(state?.lag)],
          ["Flush p99", micros === undefined ? "–" : `${(micros / 1000).toFixed(micros < 10_000 ? 1 : 0)} ms`],
        ]}
      />
      {state?.alarms.map((alarm) => (
        <Badge key={alarm} tone="bad">
          {printable(alarm)}
        </Badge>
      ))}
      <RoleStrip spans={roleHistory.value.get(name) ?? []} />
    </li>
  );
}

function Tolerance({ state: { quorum, denied, mayFail, leader, term } }: { state: Masters }) {
  if (!quorum)
    return (
      <Badge pill tone="bad">
        No quorum
      </Badge>
    );
  if (denied)
    return (
      <Badge pill tone="good">
        Quorum
      </Badge>
    );
  return (
    <>
      <span>{leader && `${printable(leader)} leads term ${term}`}</span>
      <Badge pill tone={mayFail > 0 ? "good" : "warn"}>
        {mayFail > 0 ? `${count(mayFail, "more master")} may fail` : "No master may fail"}
      </Badge>
    </>
  );
}

export function MastersCard() {
  const state = masters.value;
  return (
    <Card
      title="Masters"
      aside={
        state && (
          <span class="cluster" role="status">
            <Tolerance state={state} />
          </span>
        )
      }
    >
      {!state && <Loading />}
      {state?.members.length === 0 && (
        <p class="muted">
          {count(state.reachable, "master responds", "masters respond")}.
          {state.denied && " You do not have permission to see their state."}
        </p>
      )}
      {state?.members.length ? (
        <ul class="members">
          {state.members.map((member) => (
            <MemberTile key={member.id || member.name} member={member} />
          ))}
        </ul>
      ) : null}
      {state?.zones && <p class="muted">Zones: {printable(state.zones)}</p>}
      {state?.backup && <p class="muted">Last good backup: {state.backup.summary}</p>}
      {state?.backup?.problems.map(({ failing, message, fix }) => (
        <Notice key={message} tone={failing ? "bad" : "warn"}>
          <Prose text={`${failing ? "Backups are failing" : "Backup warning"}: ${message}; ${fix}`} />
        </Notice>
      ))}
      {state?.warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          <Prose text={warning} />
        </Notice>
      ))}
    </Card>
  );
}
