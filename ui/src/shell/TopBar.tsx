// The bar above every view: namespace, search, and the state of the cluster.

import { Keyboard, type LucideIcon, Menu, Moon, Pause, Play, Plus, Search, Sun } from "lucide-preact";
import { useState } from "preact/hooks";

import { resourceById } from "../api/discovery";
import { useFeed } from "../api/feed";
import { disconnected, masters, noQuorum, silentMasters } from "../api/masters";
import { can } from "../api/permissions";
import { session } from "../api/session";
import { Badge, Icon, Notice } from "../components/basics";
import { Field, Select } from "../components/fields";
import { FormDialog, openDialog } from "../components/overlays";
import { useKeys } from "../lib/keys";
import { href, listHref, namespace, navigate, segments, setParameters } from "../lib/router";
import { dark, toggleTheme } from "../lib/theme";
import { paused } from "../lib/time";
import { Help } from "./Help";
import { ENTRIES } from "./navigation";
import { Palette } from "./Palette";

/** No namespace has this name. */
const OTHER = "…";

function chooseNamespace(name: string): void {
  const [, type, , object] = segments() ?? [];
  if (type && object && resourceById(type)?.namespaced) navigate(listHref(type, { namespace: name }));
  else setParameters({ namespace: name });
}

function OtherNamespace() {
  const [name, setName] = useState("");
  const submit = () => {
    chooseNamespace(name.trim());
    return Promise.resolve(`Showing the namespace ${name}.`);
  };
  return (
    <FormDialog title="Another namespace" confirm="Show" onSubmit={submit}>
      <Field
        label="Name"
        hint="You do not have permission to list namespaces."
        required
        value={name}
        onInput={setName}
      />
    </FormDialog>
  );
}

function NamespacePicker() {
  const resource = resourceById("namespaces");
  const feed = useFeed(resource && { resource });
  const isDenied = feed.error?.code === 403;
  const known = [
    ...feed.rows.map(({ object }) => object.metadata.name),
    namespace.value,
    isDenied ? (session.value?.namespace ?? "") : "",
  ];
  const names = [...new Set(known.filter(Boolean))].sort();
  return (
    <Select
      bare
      id="namespace"
      label="Namespace"
      value={namespace.value}
      options={[["", "All namespaces"], ...names, ...(isDenied ? [[OTHER, "Another…"] as [string, string]] : [])]}
      onChange={(name) => (name === OTHER ? openDialog(<OtherNamespace />) : chooseNamespace(name))}
    />
  );
}

function Connection() {
  if (disconnected.value)
    return (
      <Badge pill tone="bad">
        Disconnected
      </Badge>
    );
  if (paused.value)
    return (
      <Badge pill tone="warn">
        Paused
      </Badge>
    );
  if (noQuorum.value)
    return (
      <Badge pill tone="bad">
        No quorum
      </Badge>
    );
  return masters.value?.quorum ? (
    <Badge pill tone="good">
      Live
    </Badge>
  ) : (
    <Badge pill tone="busy">
      Connecting
    </Badge>
  );
}

function Tool({
  label,
  icon,
  onClick,
  optional,
}: {
  label: string;
  icon: LucideIcon;
  onClick: () => void;
  optional?: boolean;
}) {
  return (
    <button
      type="button"
      class={`quiet square ${optional ? "optional" : ""}`}
      aria-label={label}
      title={label}
      onClick={onClick}
    >
      <Icon of={icon} />
    </button>
  );
}

/** Whether to offer the page that creates objects. */
function mayCreate(): boolean {
  const scope = namespace.value || session.value?.namespace;
  return ["deployments.apps", "pods", "configmaps"].some((id) => {
    const resource = resourceById(id);
    return resource && can("create", { resource, namespace: scope });
  });
}

export function TopBar({ menuOpen, onMenu }: { menuOpen: boolean; onMenu: () => void }) {
  const search = () => openDialog(<Palette />);
  const help = () => openDialog(<Help />);
  const pause = () => void (paused.value = !paused.value);
  const offersCreate = mayCreate();
  useKeys({
    ...Object.fromEntries(
      ENTRIES.filter(({ key }) => key).map(({ id, key }) => [`g ${key}`, () => navigate(listHref(id))]),
    ),
    ...{ "g o": () => navigate(href("/")), "g a": () => navigate(href("/resources")) },
    ...{ ":": search, "Mod+k": search, "?": help, P: pause, T: toggleTheme },
    n: () => document.getElementById("namespace")?.focus(),
    "+": offersCreate ? () => navigate(href("/create")) : undefined,
  });
  return (
    <header class="topbar">
      <button
        type="button"
        class="quiet square menu"
        aria-label="Menu"
        aria-controls="sidebar"
        aria-expanded={menuOpen}
        onClick={onMenu}
      >
        <Icon of={Menu} />
      </button>
      <NamespacePicker />
      <button type="button" class="goto" aria-label="Go to…" onClick={search}>
        <Icon of={Search} />
        <span>Go to…</span>
        <kbd aria-hidden="true">:</kbd>
      </button>
      <span class="connection" role="status">
        <Connection />
      </span>
      <Tool
        label={paused.value ? "Resume live updates" : "Pause live updates"}
        icon={paused.value ? Play : Pause}
        onClick={pause}
      />
      <Tool
        label={dark.value ? "Use the light theme" : "Use the dark theme"}
        icon={dark.value ? Sun : Moon}
        onClick={toggleTheme}
      />
      <Tool label="Keyboard shortcuts" icon={Keyboard} onClick={help} optional />
      {offersCreate && (
        <a class="button primary create" href={href("/create")} aria-label="Create">
          <Icon of={Plus} />
          <span>Create</span>
        </a>
      )}
    </header>
  );
}

/** What makes everything on the page doubtful. */
export function Outage() {
  if (disconnected.value) {
    return (
      <Notice tone="bad">
        <strong>Disconnected.</strong> <code>kontiki ui</code> does not respond, so this page is out of date. If it has
        stopped, run it again.
      </Notice>
    );
  }
  if (!noQuorum.value) return null;
  const reason =
    masters.value?.reachable === 0
      ? "No master responds."
      : silentMasters.value
        ? `These masters do not respond: ${silentMasters.value}.`
        : "";
  return (
    <Notice tone="bad">
      <strong>No quorum.</strong> {reason} Until a majority is back, this page may be out of date. A change cannot be
      confirmed, but may take effect later.
    </Notice>
  );
}
