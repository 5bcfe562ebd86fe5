// What the loss of each machine or zone would stop.

import { ChevronRight, Wrench } from "lucide-preact";
import { useState } from "preact/hooks";

import { request } from "../../api/http";
import { noQuorum } from "../../api/masters";
import { Card, explain, Icon } from "../../components/basics";
import { Prose } from "../../components/Causes";
import { count, number, printable } from "../../lib/format";
import { useLoad } from "../../lib/hooks";

interface Machine {
  name: string;
  risks: { kind: string; messages: string[]; omitted: number; fix: string }[];
}

interface Report {
  machines: Machine[];
  omitted: number;
  zones: Machine[];
}

const SHOWN_FIRST = 5;
// Each analysis reads all pods.
const INTERVAL = 30_000;

function Consequences({ machine: { name, risks } }: { machine: Machine }) {
  const total = risks.reduce((sum, risk) => sum + risk.messages.length + risk.omitted, 0);
  return (
    <details class="problem">
      <summary>
        <Icon of={ChevronRight} />
        <span class="what">
          <strong>{printable(name)}</strong>
        </span>
        <span class="cause">
          {printable(risks[0]?.messages[0] ?? "")}
          {total > 1 && <span class="muted">, and {number(total - 1)} more</span>}
        </span>
      </summary>
      <ul class="causes">
        {risks.map(({ kind, messages, omitted, fix }) => (
          <li key={kind} class="root">
            <div class="finding">
              {messages.map((message) => (
                <div key={message}>{printable(message)}</div>
              ))}
              {omitted > 0 && <div class="muted">and {number(omitted)} more</div>}
              <p class="fix">
                <Icon of={Wrench} size={14} />
                <span>
                  <strong>Fix: </strong>
                  <Prose text={fix} />
                </span>
              </p>
            </div>
          </li>
        ))}
      </ul>
    </details>
  );
}

export function NodeLoss() {
  const key = noQuorum.value ? undefined : "node-loss";
  const { value, error } = useLoad(key, (signal) => request<Report>("/ui/node-loss", { signal }), INTERVAL);
  const [all, setAll] = useState(false);
  if (error?.code === 403 || !(value ?? error)) return null;
  const { machines = [], omitted = 0, zones = [] } = value ?? {};
  const losses = [...zones.map((zone) => ({ ...zone, name: `zone ${zone.name}` })), ...machines];
  const needed = losses.filter(({ risks }) => risks.length > 0);
  const spare = losses.filter(({ risks }) => risks.length === 0).map(({ name }) => printable(name));
  const shown = all ? needed : needed.slice(0, SHOWN_FIRST);
  return (
    <Card title="What if this machine dies?" flush>
      {shown.map((machine) => (
        <Consequences key={machine.name} machine={machine} />
      ))}
      {shown.length < needed.length && (
        <button type="button" class="more" onClick={() => setAll(true)}>
          Show {number(needed.length - shown.length)} more
        </button>
      )}
      {spare.length > 0 && <p class="footnote">Nothing stops without any one of these: {spare.join(", ")}.</p>}
      {omitted > 0 && (
        <p class="footnote">
          For {count(omitted, "other machine")}, run <code>kontiki doctor --node NAME</code>.
        </p>
      )}
      {error && <p class="footnote">The last check failed. {explain(error)}</p>}
    </Card>
  );
}
