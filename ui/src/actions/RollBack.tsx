// Rolling a workload back to an earlier pod template.

import { useState } from "preact/hooks";

import { resourceById } from "../api/discovery";
import { useFeed } from "../api/feed";
import type { KubeObject, PodTemplate, Workload } from "../api/types";
import { patch } from "../api/writes";
import { Loading, Unavailable } from "../components/basics";
import { Diff } from "../components/Diff";
import { Select } from "../components/fields";
import { FormDialog } from "../components/overlays";
import { duration } from "../lib/format";
import { useLoad } from "../lib/hooks";
import { holdOn, podSelectorOf } from "../lib/objects";
import { equal } from "../lib/patch";
import type { ActionProps } from "./Delete";
import { outcome } from "./workloads";

/** A ReplicaSet or a ControllerRevision. */
interface Kept extends KubeObject {
  revision?: number;
  spec?: { template: PodTemplate };
  data?: { spec?: { template?: PodTemplate & { $patch?: string } } };
}

export function revisionsKind(id: string): string {
  return id === "deployments.apps" ? "replicasets.apps" : "controllerrevisions.apps";
}

function revisionOf(kept: Kept) {
  const template: (PodTemplate & { $patch?: string }) | undefined = structuredClone(
    kept.spec?.template ?? kept.data?.spec?.template,
  );
  if (!template) return [];
  delete template.$patch;
  delete template.metadata?.labels?.["pod-template-hash"];
  const number = kept.revision ?? Number(kept.metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0);
  const age = duration(Date.now() - Date.parse(kept.metadata.creationTimestamp ?? ""));
  const images = template.spec.containers.map(({ image }) => image).join(", ");
  return [{ number, template, label: `${number}: ${images} (${age} old)` }];
}

export function RollBackDialog({ target, object }: ActionProps) {
  const { spec, metadata } = object as Workload;
  const resource = resourceById(revisionsKind(target.resource.id));
  const feed = useFeed<Kept>(
    resource && { resource, namespace: target.namespace, labels: podSelectorOf(target.resource, object), whole: true },
  );
  const revisions = feed.rows
    .filter((row) => row.object.metadata.ownerReferences?.some(({ uid }) => uid === metadata.uid))
    .flatMap((row) => revisionOf(row.object))
    .filter(({ template }) => !equal(template, spec.template))
    .sort((a, b) => b.number - a.number);
  const hold = holdOn(object as Workload);
  const [picked, setPicked] = useState("");
  const chosen = revisions.find(({ number }) => String(number) === picked) ?? revisions[0];
  const yaml = useLoad("yaml", () => import("../lib/yaml")).value;
  const submit = async () => {
    const written = await patch(target, "json", [{ op: "replace", path: "/spec/template", value: chosen?.template }]);
    return outcome(written, `Rolling ${target.name} back to revision ${chosen?.number}.`);
  };
  return (
    <FormDialog
      title={`Roll back ${target.name}`}
      confirm="Roll back"
      wide
      disabled={!chosen || spec.paused}
      onSubmit={submit}
    >
      {hold && <p>{hold.reason}</p>}
      {!feed.loaded && <Unavailable error={feed.error} />}
      {feed.loaded && !chosen && <p>There is no earlier revision.</p>}
      {chosen && (
        <>
          <Select
            label="Revision"
            value={String(chosen.number)}
            options={revisions.map(({ number, label }) => [String(number), label])}
            onChange={setPicked}
          />
          {yaml ? <Diff lines={yaml.diffValues(spec.template, chosen.template)} /> : <Loading />}
        </>
      )}
    </FormDialog>
  );
}
