// An object's YAML, live; and editing it, with a dry run before the change.

import { Copy, Eye, EyeOff, KeyRound } from "lucide-preact";
import { useMemo, useState } from "preact/hooks";

import type { ActionProps } from "../../actions/Delete";
import { ApiError, objectPath, request } from "../../api/http";
import { readManifests } from "../../api/manifests";
import { can, forbidden } from "../../api/permissions";
import type { KubeObject, Target } from "../../api/types";
import { patch, type WriteOptions } from "../../api/writes";
import { Empty, ErrorNotice, Icon, Unavailable } from "../../components/basics";
import { Editor } from "../../components/Editor";
import { copy, toast } from "../../components/overlays";
import { type Change, Review, useUnsaved } from "../../components/Review";
import { useTask } from "../../lib/hooks";
import { equal, type Json, merge, mergePatch } from "../../lib/patch";
import { guardLeaving, navigate, objectHref } from "../../lib/router";
import { decoded, encoded, masked } from "../../lib/secrets";
import { diffText, editable, toYaml } from "../../lib/yaml";

const CONFLICT_RETRIES = 5;

export function Yaml({ target, object }: ActionProps) {
  const isSecret = target.resource.id === "secrets";
  const [revealed, setRevealed] = useState(false);
  const text = useMemo(() => {
    const { apiVersion, kind, ...rest } = isSecret && !revealed ? masked(object) : object;
    return toYaml({ apiVersion, kind, ...rest });
  }, [object, revealed]);
  return (
    <div class="panel">
      <div class="toolbar">
        <span class="muted grow">Revision {object.metadata.resourceVersion}, without managed fields</span>
        {isSecret && (
          <button type="button" class="quiet" onClick={() => setRevealed(!revealed)}>
            <Icon of={revealed ? EyeOff : Eye} size={15} />
            {revealed ? "Hide values" : "Reveal values"}
          </button>
        )}
        <button type="button" class="quiet" onClick={() => copy(text)}>
          <Icon of={Copy} size={15} />
          Copy
        </button>
      </div>
      <Editor text={text} />
    </div>
  );
}

const textOf = (object: KubeObject): string => toYaml(decoded(editable(object)));

async function readEdit(original: KubeObject, text: string): Promise<Json> {
  const [edited, ...others] = await readManifests(text);
  const { apiVersion, kind, metadata } = original;
  if (!edited || others.length > 0) throw new Error("Edit one object here. Use Create to add others.");
  if (
    edited.apiVersion !== apiVersion ||
    edited.kind !== kind ||
    edited.metadata.name !== metadata.name ||
    edited.metadata.namespace !== metadata.namespace
  ) {
    throw new Error("The apiVersion, kind, name and namespace cannot change. Use Create to make a copy.");
  }
  if ("status" in edited) throw new Error("The status cannot be edited here: its controller writes it.");
  if (equal(editable(original), encoded(edited))) throw new Error("Nothing has been changed.");
  return encoded(edited);
}

/** Sends only what was edited, and refuses if somebody else has changed the same fields since `original`. */
async function save(target: Target, original: KubeObject, edited: Json, options: WriteOptions) {
  for (let attempt = 0; ; attempt += 1) {
    const before = await request<KubeObject>(objectPath(target));
    if (before.metadata.uid !== original.metadata.uid)
      throw new Error("It was deleted and created again while you were editing. Copy your text, and start over.");
    const current = editable(before);
    const { merged, conflicts } = merge({ original: editable(original), edited, current });
    if (conflicts.length > 0)
      throw new Error(
        `Somebody else changed ${conflicts.join(", ")} while you were editing. Copy your text, and start over.`,
      );

    const changes = mergePatch(current, merged);
    const resourceVersion = options.dryRun ? undefined : before.metadata.resourceVersion;
    const metadata = { ...(changes.metadata as Json | undefined), resourceVersion };
    try {
      return { before, after: await patch(target, "merge", { ...changes, metadata }, options) };
    } catch (error) {
      if (ApiError.from(error).code !== 409 || attempt >= CONFLICT_RETRIES) throw error;
    }
  }
}

function EditForm({ target, object }: ActionProps) {
  const [original] = useState(object);
  const initial = useMemo(() => textOf(original), [original]);
  const [text, setText] = useState(initial);
  const [change, setChange] = useState<(Change & { edited: Json }) | undefined>(undefined);
  const task = useTask();
  useUnsaved(text !== initial);

  const review = () =>
    task.run(async () => {
      const warnings: string[] = [];
      const edited = await readEdit(original, text);
      const { before, after } = await save(target, original, edited, {
        dryRun: true,
        onWarning: (it) => warnings.push(it),
      });
      setChange({
        title: `${target.resource.kind} ${target.name}`,
        diff: diffText(textOf(before), textOf(after)),
        warnings,
        edited,
      });
    });
  const apply = () =>
    task.run(async () => {
      if (!change) return;
      await save(target, original, change.edited, {});
      toast(`Saved ${target.name}.`);
      guardLeaving(undefined);
      navigate(objectHref(target));
    });

  return (
    <>
      {change && (
        <Review changes={[change]} confirm="Apply" task={task} onConfirm={apply} onBack={() => setChange(undefined)} />
      )}
      <div class="panel" hidden={change !== undefined}>
        <div class="toolbar">
          <span class="muted grow">Only what you change is sent.</span>
          <a class="button" href={objectHref(target, "yaml")}>
            Cancel
          </a>
          <button type="button" class="primary" aria-busy={task.busy} title="Shortcut: Ctrl+Enter" onClick={review}>
            Review
          </button>
        </div>
        {!change && <ErrorNotice error={task.error} />}
        <Editor text={text} onChange={setText} onSubmit={review} focused={!change} />
      </div>
    </>
  );
}

export function Edit(props: ActionProps) {
  const [revealed, setRevealed] = useState(props.target.resource.id !== "secrets");
  const mayEdit = can("patch", props.target);
  if (!mayEdit)
    return (
      <div class="card">
        <Unavailable error={mayEdit === false ? forbidden("patch", props.target) : undefined} />
      </div>
    );
  if (revealed) return <EditForm {...props} />;
  return (
    <div class="card">
      <Empty icon={KeyRound} title="Editing shows the values">
        <p>
          Text is under <code>stringData</code>, and binary values are under <code>data</code> in base64.
        </p>
        <button type="button" class="primary" onClick={() => setRevealed(true)}>
          Reveal and edit
        </button>
      </Empty>
    </div>
  );
}
