// The main navigation.

import { Grid2x2, LayoutDashboard, type LucideIcon, Puzzle } from "lucide-preact";

import { listable, pluralName } from "../api/discovery";
import { session, username } from "../api/session";
import { Icon } from "../components/basics";
import { href, listHref, path, segments } from "../lib/router";
import logo from "../logo.svg";
import { type Entry, isCustomGroup, SECTIONS } from "./navigation";

const CUSTOM_MAX = 8;

function Item({ to, icon, label, current }: { to: string; icon: LucideIcon; label: string; current: boolean }) {
  return (
    <li>
      <a href={to} aria-current={current ? "page" : undefined}>
        <Icon of={icon} />
        <span>{label}</span>
      </a>
    </li>
  );
}

export function Sidebar({ open, onClose }: { open: boolean; onClose: () => void }) {
  const type = segments()?.[1];
  const custom = listable()
    .filter(({ group }) => isCustomGroup(group))
    .slice(0, CUSTOM_MAX);
  const sections: Record<string, Entry[]> = {
    ...SECTIONS,
    "Custom resources": custom.map((resource) => ({ id: resource.id, label: pluralName(resource), icon: Puzzle })),
  };
  return (
    <nav id="sidebar" class={open ? "sidebar open" : "sidebar"} aria-label="Main" onClick={onClose}>
      <div class="brand">
        <img src={logo} alt="" width="28" height="28" />
        <strong>Kontiki</strong>
        <span>{session.value?.version}</span>
      </div>
      <div class="links">
        <ul>
          <Item to={href("/")} icon={LayoutDashboard} label="Overview" current={path.value === "/"} />
          <Item to={href("/resources")} icon={Grid2x2} label="All kinds" current={path.value === "/resources"} />
        </ul>
        {Object.entries(sections)
          .filter(([, entries]) => entries.length > 0)
          .map(([title, entries]) => (
            <div key={title}>
              <p class="section" aria-hidden="true">
                {title}
              </p>
              <ul aria-label={title}>
                {entries.map(({ id, icon, label }) => (
                  <Item key={id} to={listHref(id)} icon={icon} label={label} current={id === type} />
                ))}
              </ul>
            </div>
          ))}
      </div>
      <div class="identity">
        <strong title="Cluster">{session.value?.cluster}</strong>
        <span title="User">{username.value}</span>
      </div>
    </nav>
  );
}
