// Deleting an object.

import { useState } from "preact/hooks";

import type { KubeObject, Target } from "../api/types";
import { remove } from "../api/writes";
import { Notice, Toggle } from "../components/basics";
import { Field } from "../components/fields";
import { FormDialog } from "../components/overlays";
import { printable } from "../lib/format";
import { controllerOf, WORKLOADS } from "../lib/objects";

export interface ActionProps<T extends KubeObject = KubeObject> {
  target: Target;
  object: T;
}

/** Deleting these takes much else with it, so the name must be typed. */
const GRAVE: Record<string, string> = {
  namespaces: "Everything in the namespace is deleted with it.",
  nodes: "Its pods are deleted with it.",
  "customresourcedefinitions.apiextensions.k8s.io": "Every object of this kind is deleted with it.",
  persistentvolumeclaims: "Its volume's data may be deleted with it.",
  persistentvolumes: "Its data may be deleted with it.",
};

export function DeleteDialog({ target, object }: ActionProps) {
  const { resource, name, namespace } = target;
  const [typed, setTyped] = useState("");
  const [force, setForce] = useState(false);
  const grave = GRAVE[resource.id];
  const controller = controllerOf(object);
  const submit = async () => {
    await remove(target, object.metadata.uid, force ? 0 : undefined);
    return `${resource.kind} ${name} is being deleted.`;
  };
  return (
    <FormDialog
      title={`Delete ${resource.kind}`}
      confirm="Delete"
      danger
      disabled={grave !== undefined && typed !== name}
      onSubmit={submit}
    >
      <p>
        Delete <strong>{printable(name)}</strong>
        {namespace && ` in the namespace ${namespace}`}?
        {WORKLOADS.includes(resource.id) && " Its pods are deleted with it."}
        {controller && ` Its ${controller.kind} may replace it.`}
      </p>
      {grave && <Notice tone="warn">{grave}</Notice>}
      {grave && <Field label="Type its name to confirm" value={typed} onInput={setTyped} />}
      {resource.id === "pods" && object.metadata.deletionTimestamp && (
        <Toggle
          label="Force: do not wait for its node to confirm that it has stopped"
          checked={force}
          onChange={setForce}
        />
      )}
    </FormDialog>
  );
}
