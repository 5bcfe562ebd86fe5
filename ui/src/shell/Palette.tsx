// Go to a kind, an object or a namespace by typing a part of its name.

import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { listable, pluralName } from "../api/discovery";
import { type Names, useNames } from "../api/names";
import { session } from "../api/session";
import type { Resource, Target } from "../api/types";
import { closeDialog, Dialog } from "../components/overlays";
import { number, printable } from "../lib/format";
import { href, listHref, namespace, navigate, objectHref } from "../lib/router";
import { ENTRIES, isCustomGroup } from "./navigation";

interface Choice {
  label: string;
  note: string;
  /** How well it fits what was typed; 0 if not at all. */
  score: number;
  to: () => string;
}

const CHOICES_MAX = 40;
/** Among objects whose names fit equally well, these kinds come first. */
const PREFERRED = ["deployments.apps", "statefulsets.apps", "daemonsets.apps", "services", "nodes", "namespaces"];

/** `wanted` is in lower case. */
function scoreOf(name: string, wanted: string): number {
  const lower = name.toLowerCase();
  if (lower === wanted) return 3;
  return lower.startsWith(wanted) ? 2 : Number(lower.includes(wanted));
}

/** The kinds with these IDs in their order, then custom kinds, then the rest. */
function kindsInOrder(ids: string[]): Resource[] {
  const rank = ({ id, group }: Resource) =>
    ids.includes(id) ? ids.indexOf(id) : ids.length + Number(!isCustomGroup(group));
  return listable().sort((a, b) => rank(a) - rank(b));
}

function searchedKinds(): Resource[] {
  const kinds = kindsInOrder([...PREFERRED, ...ENTRIES.map(({ id }) => id)]);
  // An event is named after its object. A kind that cannot be watched stores nothing.
  return kinds.filter(({ id, verbs }) => id !== "events" && verbs.includes("watch"));
}

function objects(targets: Target[], wanted: string): Choice[] {
  const isElsewhere = (it: Target) => Number(it.resource.namespaced && it.namespace !== namespace.value);
  const matches = targets.filter(({ name }) => scoreOf(name, wanted) > 0);
  const ordered = namespace.value ? matches.sort((a, b) => isElsewhere(a) - isElsewhere(b)) : matches;
  return ordered.map((target) => ({
    label: target.name,
    note: [target.resource.kind, target.namespace].filter(Boolean).join(" in "),
    score: scoreOf(target.name, wanted),
    to: () => {
      if (target.resource.id === "namespaces") return href("/", { namespace: target.name });
      return objectHref(target, "", namespace.value && isElsewhere(target) ? { namespace: target.namespace } : {});
    },
  }));
}

function views(wanted: string): Choice[] {
  const kinds = kindsInOrder(ENTRIES.map(({ id }) => id)).map((resource) => {
    const names = [...resource.shortNames, resource.plural, resource.kind, resource.id];
    return {
      label: pluralName(resource),
      note: resource.group || "core",
      score: Math.max(...names.map((name) => scoreOf(name, wanted))),
      to: () => listHref(resource.id),
    };
  });
  const page = (label: string, path: string) => ({
    label,
    note: "",
    score: scoreOf(label, wanted),
    to: () => href(path),
  });
  return [page("Overview", "/"), ...kinds, page("All kinds", "/resources")].filter(({ score }) => score > 0);
}

/** What the list of choices does not tell. */
function remarkOn({ done, failed }: Names, matches: number): string | undefined {
  if (!done) return "Searching…";
  if (failed.length > 0)
    return `Could not search ${failed.slice(0, 3).map(pluralName).join(", ")}${failed.length > 3 ? " and more" : ""}.`;
  if (matches === 0) return "Nothing that you may list has that name.";
  return matches > CHOICES_MAX ? `These are the best ${CHOICES_MAX} of ${number(matches)} matches.` : undefined;
}

export function Palette() {
  const [text, setText] = useState("");
  const [position, setPosition] = useState(0);
  const wanted = text.trim().toLowerCase();
  const hasTyped = useRef(false);
  hasTyped.current ||= wanted !== "";

  const kinds = searchedKinds();
  const names = useNames(kinds, namespace.value || (session.value?.namespace ?? ""), hasTyped.current);
  const targets = wanted ? kinds.flatMap(({ id }) => names.found.get(id) ?? []) : [];
  const matches = [...views(wanted), ...objects(targets, wanted)].sort((a, b) => b.score - a.score);
  const choices = matches.slice(0, CHOICES_MAX);
  const remark = wanted && remarkOn(names, matches.length);
  const active = Math.min(position, choices.length - 1);
  useLayoutEffect(() => document.getElementById(`choice-${active}`)?.scrollIntoView({ block: "nearest" }), [active]);

  const choose = (choice: Choice | undefined) => {
    if (!choice) return;
    closeDialog();
    navigate(choice.to());
  };
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === "Enter") choose(choices[active]);
    else if (event.key === "ArrowDown") setPosition((active + 1) % choices.length || 0);
    else if (event.key === "ArrowUp") setPosition((active + choices.length - 1) % choices.length || 0);
    else return;
    event.preventDefault();
  };
  return (
    <Dialog title="Go to" variant="palette">
      <input
        type="text"
        role="combobox"
        aria-label="Go to"
        aria-expanded={choices.length > 0}
        aria-controls="choices"
        aria-activedescendant={active >= 0 ? `choice-${active}` : undefined}
        placeholder="A kind, or the name of an object"
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        value={text}
        onKeyDown={onKeyDown}
        onInput={(event) => {
          setText(event.currentTarget.value);
          setPosition(0);
        }}
      />
      <ul id="choices" role="listbox" aria-label="Results" hidden={choices.length === 0}>
        {choices.map((choice, index) => (
          <li
            key={index}
            id={`choice-${index}`}
            role="option"
            aria-selected={index === active}
            onClick={() => choose(choice)}
          >
            <span>{printable(choice.label)}</span>
            <span class="muted">{choice.note}</span>
          </li>
        ))}
      </ul>
      {remark && (
        <p class="footnote" role="status">
          {remark}
        </p>
      )}
    </Dialog>
  );
}
