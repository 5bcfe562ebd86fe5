// The values of a ConfigMap or Secret. A Secret's are not in the document until they are asked for.

import { Copy, Eye, EyeOff } from "lucide-preact";
import { useState } from "preact/hooks";

import type { KubeObject, Labels } from "../../api/types";
import { Card, Empty, Icon } from "../../components/basics";
import { copy } from "../../components/overlays";
import { bytes, printable } from "../../lib/format";
import { decodeBase64 } from "../../lib/secrets";

const SHOWN_MAX = 50_000;

function Entry({
  name,
  value,
  encoded,
  isSecret,
}: {
  name: string;
  value: string;
  encoded: boolean;
  isSecret: boolean;
}) {
  const [revealed, setRevealed] = useState(!isSecret);
  const text = encoded ? decodeBase64(value) : value;
  const size = encoded ? Math.floor((value.replace(/=+$/, "").length * 3) / 4) : new Blob([value]).size;
  const shown = text ?? value;
  return (
    <li>
      <div class="head">
        <strong>{name}</strong>
        <span class="muted">
          {bytes(size)}
          {text === undefined && ", binary, as base64"}
        </span>
        <span class="tools">
          {isSecret && (
            <button
              type="button"
              class="quiet"
              aria-label={`${revealed ? "Hide" : "Reveal"} ${name}`}
              onClick={() => setRevealed(!revealed)}
            >
              <Icon of={revealed ? EyeOff : Eye} size={15} />
              {revealed ? "Hide" : "Reveal"}
            </button>
          )}
          <button type="button" class="quiet" aria-label={`Copy ${name}`} onClick={() => copy(shown)}>
            <Icon of={Copy} size={15} />
            Copy
          </button>
        </span>
      </div>
      <pre tabIndex={revealed ? 0 : undefined}>{revealed ? printable(shown.slice(0, SHOWN_MAX)) : "••••••••••••"}</pre>
      {revealed && shown.length > SHOWN_MAX && <p>Only the beginning is shown. Copy takes all of it.</p>}
    </li>
  );
}

export function Data({
  object,
  isSecret,
}: {
  object: KubeObject & { data?: Labels; binaryData?: Labels };
  isSecret: boolean;
}) {
  const entries = (values: Labels = {}, encoded: boolean) =>
    Object.entries(values).map(([name, value]) => (
      <Entry key={name} name={name} value={value ?? ""} encoded={encoded} isSecret={isSecret} />
    ));
  const all = [...entries(object.data, isSecret), ...entries(object.binaryData, true)];
  return (
    <Card title="Data" flush>
      {all.length > 0 ? <ul class="events">{all}</ul> : <Empty title="No data" />}
    </Card>
  );
}
