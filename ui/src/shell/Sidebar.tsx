// The main navigation.

import { Ellipsis, Grid2x2, LayoutDashboard, type LucideIcon, Puzzle } from "lucide-preact";

import { listable, pluralName } from "../api/discovery";
import { session, username } from "../api/session";
import { Icon } from "../components/basics";
import { href, listHref, path, segments } from "../lib/router";
import logo from "../logo.svg";
import { type Entry, isBundledGroup, isCustomGroup, SECTIONS } from "./navigation";

const CUSTOM = "Custom resources";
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
    .sort((a, b) => Number(isBundledGroup(a.group)) - Number(isBundledGroup(b.group)));
  const sections: Record<string, Entry[]> = {
    ...SECTIONS,
    [CUSTOM]: custom
      .slice(0, CUSTOM_MAX)
      .map((resource) => ({ id: resource.id, label: pluralName(resource), icon: Puzzle })),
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
                {title === CUSTOM && custom.length > CUSTOM_MAX && (
                  <Item
                    to={href("/resources")}
                    icon={Ellipsis}
                    label={`${custom.length - CUSTOM_MAX} more`}
                    current={false}
                  />
                )}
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
