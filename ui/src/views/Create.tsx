// Creating objects: a Deployment from a form, or anything from YAML.

import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { apply, dryRun, type Step } from "../api/apply";
import { resourceById } from "../api/discovery";
import { readManifests } from "../api/manifests";
import { session } from "../api/session";
import { ErrorNotice } from "../components/basics";
import { Field, Select } from "../components/fields";
import { lazy } from "../components/lazy";
import { toast } from "../components/overlays";
import { Review, useUnsaved } from "../components/Review";
import { count, printable } from "../lib/format";
import { useTask, useTitle } from "../lib/hooks";
import {
  guardLeaving,
  href,
  namespace as chosenNamespace,
  navigate,
  objectHref,
  parameter,
  setParameters,
} from "../lib/router";
import { DEMO_IMAGE, deployment, type DeploymentForm, example, TEMPLATE_KINDS } from "../lib/templates";
import { toYaml } from "../lib/yaml";

const Editor = lazy(async () => (await import("../components/Editor")).Editor);
const DEPLOYMENTS = "deployments.apps";

function Form({ form, onChange }: { form: DeploymentForm; onChange: (change: Partial<DeploymentForm>) => void }) {
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => element.current?.querySelector("input")?.focus(), []);
  return (
    <div class="form" ref={element}>
      <Field label="Name" required placeholder="web" value={form.name} onInput={(name) => onChange({ name })} />
      <Field
        label="Image"
        required
        hint={`${DEMO_IMAGE} is built in, and listens on port 8080.`}
        value={form.image}
        onInput={(image) => onChange({ image })}
      />
      <div class="pair">
        <Field
          label="Replicas"
          numeric
          required
          min={0}
          value={form.replicas}
          onInput={(replicas) => onChange({ replicas })}
        />
        <Field
          label="Container port"
          numeric
          min={1}
          max={65_535}
          placeholder="Optional"
          value={form.port}
          onInput={(port) => onChange({ port })}
        />
      </div>
    </div>
  );
}

export function Create() {
  useTitle("Create");
  const namespace = chosenNamespace.value || session.value?.namespace || "default";
  const kind = parameter("kind") || DEPLOYMENTS;
  const asYaml = kind !== DEPLOYMENTS || parameter("as") === "yaml";
  const [form, setForm] = useState<DeploymentForm>({ name: "", image: DEMO_IMAGE, replicas: "1", port: "8080" });
  const [typed, setTyped] = useState<string | undefined>(undefined);
  const [plan, setPlan] = useState<{ steps: Step[]; namespace: string } | undefined>(undefined);
  const task = useTask();
  useUnsaved(typed !== undefined);
  // A dry run holds for one namespace.
  useLayoutEffect(() => {
    if (plan && plan.namespace !== namespace) setPlan(undefined);
  }, [plan, namespace]);

  const resource = resourceById(kind);
  const generated =
    kind === DEPLOYMENTS
      ? deployment({ ...form, name: form.name.trim() || "example", image: form.image.trim() })
      : resource && example(resource);
  const text = typed ?? (generated ? toYaml(generated) : "");
  const review = () =>
    task.run(async () => setPlan({ steps: await dryRun(await readManifests(text), namespace), namespace }));
  const confirm = () =>
    task.run(async () => {
      if (!plan) return;
      await apply(plan.steps, plan.namespace);
      const [{ written, exists } = {}, ...others] = plan.steps;
      toast(
        others.length > 0
          ? `Applied ${count(plan.steps.length, "object")}.`
          : `${exists ? "Updated" : "Created"} ${written?.resource.kind} ${written?.name}.`,
      );
      guardLeaving(undefined);
      navigate(written ? objectHref(written) : href("/"));
    });
  const start = (parameters: Record<string, string>) => {
    if (typed !== undefined && !window.confirm("Discard your changes?")) return setPlan(undefined);
    setTyped(undefined);
    task.reset();
    setParameters(parameters);
  };
  const submit = (event: Event) => {
    event.preventDefault();
    review();
  };

  const kinds = [...new Set([...TEMPLATE_KINDS, kind])].flatMap((id) => resourceById(id) ?? []);
  const verb = plan?.steps.some(({ exists }) => exists) ? "Apply" : "Create";
  return (
    <div class={asYaml || plan ? "page fill" : "page"}>
      <div class="title">
        <h1>Create</h1>
        <span class="muted">
          in the namespace {printable(namespace)}
          {asYaml && ", unless an object names another"}
        </span>
      </div>
      {plan && (
        <Review changes={plan.steps} confirm={verb} task={task} onConfirm={confirm} onBack={() => setPlan(undefined)} />
      )}
      <form class={asYaml ? "panel" : "panel narrow"} hidden={plan !== undefined} onSubmit={submit}>
        <div class="toolbar">
          <div class="segments" role="group" aria-label="Input">
            <button type="button" aria-pressed={!asYaml} onClick={() => asYaml && start({ kind: "", as: "" })}>
              Deployment
            </button>
            <button type="button" aria-pressed={asYaml} onClick={() => setParameters({ as: "yaml" })}>
              YAML
            </button>
          </div>
          {asYaml && (
            <Select
              bare
              label="Template"
              value={kind}
              options={kinds.map(({ id, kind }) => [id, kind])}
              onChange={(id) => start({ kind: id, as: "yaml" })}
            />
          )}
          <span class="grow" />
          {asYaml && (
            <button type="submit" class="primary" aria-busy={task.busy} title="Shortcut: Ctrl+Enter">
              Review
            </button>
          )}
        </div>
        {!plan && <ErrorNotice error={task.error} />}
        {asYaml && <Editor text={text} onChange={setTyped} onSubmit={review} focused={!plan} />}
        {!asYaml && !plan && <Form form={form} onChange={(change) => setForm((last) => ({ ...last, ...change }))} />}
        {!asYaml && (
          <footer>
            <button type="submit" class="primary" aria-busy={task.busy}>
              Review
            </button>
          </footer>
        )}
      </form>
    </div>
  );
}
