// A chain of causes, down to those that can be fixed.

import { Wrench } from "lucide-preact";

import { printable } from "../lib/format";
import { Icon, ObjectLink } from "./basics";

export interface Finding {
  object: { apiVersion: string; kind: string; namespace: string; name: string };
  cause: string;
  message: string;
  details?: string[];
  fix: string | null;
  causes: Finding[];
}

export function findingKey({ object, cause }: Finding): string {
  return `${object.kind}/${object.namespace}/${object.name}/${cause}`;
}

/** The last link of the first chain. */
export function rootCause(finding: Finding): Finding {
  return finding.causes[0] ? rootCause(finding.causes[0]) : finding;
}

export function sameObject({ object: a }: Finding, { object: b }: Finding): boolean {
  return a.kind === b.kind && a.namespace === b.namespace && a.name === b.name;
}

/** Whether it needs a fix, and not only time. */
export function isAlarming(finding: Finding): boolean {
  if (finding.causes.length > 0) return finding.causes.some(isAlarming);
  return !["healthy", "in-progress", "no-consumer", "unknown"].includes(finding.cause);
}

/** Text in which `commands` are set as code. */
export function Prose({ text }: { text: string }) {
  const parts = printable(text).split(/`([^`]+)`/);
  return <>{parts.map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}</>;
}

export function Causes({ findings, parent }: { findings: Finding[]; parent?: Finding }) {
  return (
    <ul class="causes">
      {findings.map((finding, index) => (
        <li key={index} class={finding.causes.length > 0 ? undefined : isAlarming(finding) ? "root alarming" : "root"}>
          <div class="finding">
            <div>
              {!(parent && sameObject(parent, finding)) && (
                <>
                  <ObjectLink to={finding.object} withKind />:{" "}
                </>
              )}
              <Prose text={finding.message} />
            </div>
            {finding.details?.length ? <pre>{printable(finding.details.join("\n"))}</pre> : null}
            {finding.fix && (
              <p class="fix">
                <Icon of={Wrench} size={14} />
                <span>
                  <strong>Fix: </strong>
                  <Prose text={finding.fix} />
                </span>
              </p>
            )}
          </div>
          {finding.causes.length > 0 && <Causes findings={finding.causes} parent={finding} />}
        </li>
      ))}
    </ul>
  );
}
