// Go to a kind, an object or a namespace by typing a part of its name.

import { useLayoutEffect, useState } from "preact/hooks";

import { listable, pluralName, resourceById, targetOf } from "../api/discovery";
import { useFeed } from "../api/feed";
import { closeDialog, Dialog } from "../components/overlays";
import { printable } from "../lib/format";
import { href, listHref, namespace, navigate, objectHref } from "../lib/router";
import { ENTRIES } from "./navigation";

interface Choice {
  label: string;
  note: string;
  /** Lower-case words that it is found by. */
  names: string[];
  to: () => string;
}

const CHOICES_MAX = 40;
const SEARCHED = [
  "deployments.apps",
  "statefulsets.apps",
  "daemonsets.apps",
  "services",
  "nodes",
  "namespaces",
  "pods",
];

function useObjects(id: string, wanted: string): Choice[] {
  const resource = resourceById(id);
  const { rows } = useFeed(resource && { resource, namespace: namespace.value });
  if (!resource || !wanted) return [];
  return rows
    .filter(({ object }) => object.metadata.name.includes(wanted))
    .slice(0, CHOICES_MAX)
    .map(({ object }) => ({
      label: object.metadata.name,
      note: [resource.kind, object.metadata.namespace].filter(Boolean).join(" in "),
      names: [object.metadata.name],
      to: () =>
        id === "namespaces" ? href("/", { namespace: object.metadata.name }) : objectHref(targetOf(resource, object)),
    }));
}

function views(): Choice[] {
  const rank = (id: string) => ENTRIES.findIndex((entry) => entry.id === id) >>> 0;
  const kinds = listable()
    .sort((a, b) => rank(a.id) - rank(b.id))
    .map((resource) => ({
      label: pluralName(resource),
      note: resource.group || "core",
      names: [...resource.shortNames, resource.plural, resource.kind.toLowerCase(), resource.id],
      to: () => listHref(resource.id),
    }));
  const page = (label: string, path: string) => ({
    label,
    note: "",
    names: [label.toLowerCase()],
    to: () => href(path),
  });
  return [page("Overview", "/"), ...kinds, page("All kinds", "/resources")];
}

export function Palette() {
  const [text, setText] = useState("");
  const [position, setPosition] = useState(0);
  const wanted = text.trim().toLowerCase();
  const score = ({ names }: Choice) =>
    names.includes(wanted)
      ? 3
      : names.some((name) => name.startsWith(wanted))
        ? 2
        : names.some((name) => name.includes(wanted))
          ? 1
          : 0;
  // SEARCHED is constant, so the hooks keep their order.
  const choices = [...views(), ...SEARCHED.flatMap((id) => useObjects(id, wanted))]
    .filter(score)
    .sort((a, b) => score(b) - score(a))
    .slice(0, CHOICES_MAX);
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
        placeholder="A kind, workload, pod, Service, node or namespace"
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
      {choices.length === 0 && (
        <p class="loading" role="status">
          Nothing has that name.
        </p>
      )}
    </Dialog>
  );
}
