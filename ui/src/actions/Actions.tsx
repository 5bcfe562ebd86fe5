// The buttons of an object: those that fit its kind and state, and that the user may use.

import {
  Ban,
  Globe,
  Image,
  LogOut,
  type LucideIcon,
  Pause,
  Pencil,
  Play,
  RotateCw,
  Scaling,
  Trash,
  Undo2,
} from "lucide-preact";
import type { FunctionComponent } from "preact";

import { resourceById } from "../api/discovery";
import { can } from "../api/permissions";
import type { CronJob, Node, Workload } from "../api/types";
import { Icon } from "../components/basics";
import { openDialog } from "../components/overlays";
import { useKeys } from "../lib/keys";
import { ROLLING } from "../lib/objects";
import { navigate, objectHref } from "../lib/router";
import { type ActionProps, DeleteDialog } from "./Delete";
import { DrainDialog } from "./Drain";
import { revisionsKind, RollBackDialog } from "./RollBack";
import { ExposeDialog, ImageDialog, RestartDialog, RunDialog, ScaleDialog, SwitchDialog } from "./workloads";

interface Action {
  label: string;
  icon: LucideIcon;
  keys: string[];
  offered: boolean | undefined;
  start: () => void;
}

function actionsOf(props: ActionProps): Action[] {
  const { target, object } = props;
  const { id } = target.resource;
  const may = (verb: string, type: string, subresource?: string) => {
    const resource = resourceById(type);
    return resource && can(verb, { resource, namespace: target.namespace }, subresource);
  };
  const action = (
    label: string,
    icon: LucideIcon,
    keys: string[],
    offered: boolean | undefined,
    Form: FunctionComponent<ActionProps>,
  ) => ({ ...{ label, icon, keys, offered }, start: () => openDialog(<Form {...props} />) });
  const mayPatch = can("patch", target);
  const flip = (
    verb: string,
    done: string,
    icon: LucideIcon,
    keys: string[],
    spec: Record<string, true | null>,
    effect: string,
  ) => action(verb, icon, keys, mayPatch, () => <SwitchDialog {...props} {...{ verb, done, effect, spec }} />);

  const actions: Action[] = [action("Scale", Scaling, ["s"], can("patch", target, "scale"), ScaleDialog)];
  if (ROLLING.includes(id)) {
    actions.push(
      action("Set image", Image, ["i"], mayPatch, ImageDialog),
      action("Restart", RotateCw, ["r"], mayPatch, RestartDialog),
      action("Roll back", Undo2, ["u"], mayPatch && may("list", revisionsKind(id)), RollBackDialog),
      action("Expose", Globe, ["x"], may("create", "services"), ExposeDialog),
    );
    if ((object as Workload).spec.paused)
      actions.push(
        flip("Resume", "Resumed", Play, [], { paused: null }, "Changes to its pod template are rolled out again."),
      );
  } else if (id === "cronjobs.batch") {
    actions.push(
      action("Run now", Play, ["r"], may("create", "jobs.batch"), RunDialog),
      (object as CronJob).spec.suspend
        ? flip("Resume", "Resumed", Play, [], { suspend: null }, "Jobs are created on schedule again.")
        : flip("Suspend", "Suspended", Pause, [], { suspend: true }, "No more Jobs are created. Running ones go on."),
    );
  } else if (id === "nodes") {
    actions.push(
      (object as Node).spec?.unschedulable
        ? flip("Uncordon", "Uncordoned", Play, ["c"], { unschedulable: null }, "New pods may be scheduled on it again.")
        : flip(
            "Cordon",
            "Cordoned",
            Ban,
            ["c"],
            { unschedulable: true },
            "No new pods are scheduled on it. Those that it has stay.",
          ),
      action("Drain", LogOut, ["r"], mayPatch && may("list", "pods") && may("create", "pods", "eviction"), DrainDialog),
    );
  }
  const edit = {
    label: "Edit",
    icon: Pencil,
    keys: ["e"],
    offered: mayPatch,
    start: () => navigate(objectHref(target, "edit")),
  };
  return [...actions, edit, action("Delete", Trash, ["Delete", "Mod+d"], can("delete", target), DeleteDialog)].filter(
    ({ offered }) => offered,
  );
}

export function Actions(props: ActionProps) {
  const actions = actionsOf(props);
  useKeys(Object.fromEntries(actions.flatMap(({ keys, start }) => keys.map((key) => [key, start]))));
  return (
    <div class="actions" role="group" aria-label="Actions">
      {actions.map(({ label, icon, keys: [key], start }) => (
        <button
          key={label}
          type="button"
          class={label === "Delete" ? "destructive" : undefined}
          title={key && `Shortcut: ${key}`}
          aria-keyshortcuts={key}
          onClick={start}
        >
          <Icon of={icon} size={15} />
          {label}
        </button>
      ))}
    </div>
  );
}
