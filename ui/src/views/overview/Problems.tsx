// Everything that is broken, each with its chain of causes.

import { ChevronRight } from "lucide-preact";
import { useState } from "preact/hooks";

import { noQuorum } from "../../api/masters";
import { useProblems } from "../../api/problems";
import { Age, Badge, Card, explain, Icon, Notice } from "../../components/basics";
import { Causes, type Finding, findingKey, Prose, rootCause, sameObject } from "../../components/Causes";
import { count, number, printable } from "../../lib/format";
import { namespace } from "../../lib/router";

const SHOWN_FIRST = 5;

function Problem({ finding }: { finding: Finding }) {
  const { kind, name, namespace } = finding.object;
  const root = rootCause(finding);
  return (
    <details class="problem">
      <summary>
        <Icon of={ChevronRight} />
        <span class="what">
          <span class="kind">{printable(kind)} </span>
          <strong>
            {namespace && `${namespace}/`}
            {printable(name)}
          </strong>
        </span>
        <span class="cause">
          <Prose text={finding.message} />
          {root !== finding && (
            <>
              <span class="muted"> → {!sameObject(root, finding) && `${printable(root.object.kind)}: `}</span>
              <Prose text={root.message} />
            </>
          )}
        </span>
      </summary>
      <Causes findings={[finding]} />
    </details>
  );
}

export function Problems() {
  const { value, error } = useProblems(namespace.value);
  const [all, setAll] = useState(false);
  const unchecked = value?.unchecked.length ? <Prose text={`Not checked: ${value.unchecked.join(". ")}.`} /> : null;
  const age = (
    <span class="muted" aria-live="off">
      Checked <Age of={value?.checked} />
    </span>
  );

  if (!value?.problems.length) {
    if (noQuorum.value) return null;
    if (error)
      return (
        <Notice tone="warn">
          <strong>Could not check for problems.</strong> {explain(error)}
        </Notice>
      );
    if (!value || value.outdated) return <Notice tone="busy">Checking for problems…</Notice>;
    if (unchecked)
      return (
        <Notice tone="idle">
          <strong>Could not check everything.</strong> The other checks have passed. {unchecked} {age}
        </Notice>
      );
    return (
      <Notice tone="good">
        <strong>No problems found{namespace.value && ` in namespace ${printable(namespace.value)}`}.</strong> {age}
      </Notice>
    );
  }
  const shown = all ? value.problems : value.problems.slice(0, SHOWN_FIRST);
  // One check of the cluster can fail for several machines.
  const keys = shown.map(findingKey);
  const keyAt = (index: number) => `${keys[index]}/${keys.slice(0, index).filter((key) => key === keys[index]).length}`;
  return (
    <Card
      title="Problems"
      aside={
        <>
          {age}
          <Badge pill tone="bad">
            {count(value.total, "problem")}
            {(error || noQuorum.value) && ", when last checked"}
          </Badge>
        </>
      }
      flush
    >
      {shown.map((finding, index) => (
        <Problem key={keyAt(index)} finding={finding} />
      ))}
      {shown.length < value.problems.length && (
        <button type="button" class="more" onClick={() => setAll(true)}>
          Show {number(value.problems.length - shown.length)} more
        </button>
      )}
      {all && value.total > shown.length && (
        <p class="footnote">Choose a namespace to see the other {number(value.total - shown.length)}.</p>
      )}
      {unchecked && <p class="footnote">{unchecked}</p>}
    </Card>
  );
}
