// The cards for CPU and memory.

import type { ApiError } from "../api/http";
import type { Sample, Usage } from "../api/metrics";
import { bytes, cores } from "../lib/format";
import { Card, Unavailable } from "./basics";
import { lazy } from "./lazy";

const Chart = lazy(async () => (await import("./Chart")).Chart);

interface Props {
  usage: { value?: unknown; error?: ApiError; samples: Sample[] };
  /** What the usage is compared with; a zero is left out. */
  bound?: Usage;
  boundName?: string;
}

export function UsageCharts({ usage: { value, error, samples }, bound, boundName = "" }: Props) {
  const last = samples.at(-1);
  const card = (title: string, field: keyof Usage, format: (value: number) => string) => {
    const of = bound?.[field] ? ` of ${format(bound[field])} ${boundName}` : "";
    return (
      <Card
        title={title}
        aside={
          last &&
          !error && (
            <span>
              <strong class="figure">{format(last[field])}</strong>
              {of}
            </span>
          )
        }
      >
        <div class="chart-room">
          {last ? (
            <Chart field={field} samples={samples} />
          ) : value ? (
            <p class="loading">No usage is reported yet.</p>
          ) : (
            <Unavailable error={error} />
          )}
        </div>
      </Card>
    );
  };
  return (
    <div class="pair">
      {card("CPU", "cpu", cores)}
      {card("Memory", "memory", bytes)}
    </div>
  );
}
