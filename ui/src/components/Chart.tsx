// One series over time, drawn by uPlot.

import { useLayoutEffect, useRef } from "preact/hooks";
import UPlot from "uplot";

import { type Sample, SAMPLE_SECONDS, type Usage } from "../api/metrics";
import { bytes, cores } from "../lib/format";
import { colour, dark } from "../lib/theme";

const HEIGHT = 132;
const SPAN_MIN_SECONDS = 20;
const BINARY_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);

interface Props {
  field: keyof Usage;
  samples: Sample[];
}

function dataOf({ field, samples }: Props): UPlot.AlignedData {
  const points = samples.flatMap((sample, index): [number, number | null][] => {
    const before = samples[index - 1]?.time;
    const point: [number, number] = [sample.time, sample[field]];
    // A value describes the seconds before it, so the first one is a line already.
    if (before === undefined) return [[sample.time - SAMPLE_SECONDS, sample[field]], point];
    return sample.time - before > 6 * SAMPLE_SECONDS ? [[before + 1, null], point] : [point];
  });
  return [points.map(([time]) => time), points.map(([, value]) => value)];
}

function optionsOf(field: keyof Usage, width: number, readout: HTMLElement): UPlot.Options {
  const format = field === "cpu" ? cores : bytes;
  const line = colour(field);
  const axis = { stroke: colour("muted"), font: `11px ${colour("sans")}`, ticks: { show: false } };
  const clock = (time: number) => new Date(time * 1000).toLocaleTimeString("en-GB");
  const showCursor = ({ cursor: { idx }, data: [times, values] }: UPlot) => {
    const [time, value] = [times[idx ?? -1], values?.[idx ?? -1]];
    readout.textContent = time && typeof value === "number" ? `${format(value)} at ${clock(time)}` : "";
  };
  return {
    width,
    height: HEIGHT,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    hooks: { setCursor: [showCursor] },
    scales: {
      x: {
        range: ({ data: [times] }) => [
          Math.min(times[0] ?? 0, (times.at(-1) ?? 0) - SPAN_MIN_SECONDS),
          times.at(-1) ?? 0,
        ],
      },
      y: { range: (_plot, _min, max) => [0, Math.max(1.25 * max, field === "cpu" ? 0.002 : 1024)] },
    },
    axes: [
      { ...axis, size: 24, space: 90, grid: { show: false }, values: (_plot, times) => times.map(clock) },
      {
        ...axis,
        size: field === "cpu" ? 58 : 62,
        space: 20,
        grid: { stroke: colour("line"), width: 1 },
        values: (_plot, values) => values.map(format),
        ...(field === "memory" && { incrs: BINARY_STEPS }),
      },
    ],
    series: [{}, { stroke: line, fill: `${line}22`, width: 2, points: { show: false } }],
  };
}

export function Chart(props: Props) {
  const [box, readout] = [useRef<HTMLDivElement>(null), useRef<HTMLSpanElement>(null)];
  const plot = useRef<UPlot | undefined>(undefined);
  useLayoutEffect(() => {
    const element = box.current;
    if (!element || !readout.current) return;
    const created = new UPlot(optionsOf(props.field, element.clientWidth, readout.current), dataOf(props), element);
    const observer = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [props.field, dark.value]);
  useLayoutEffect(() => plot.current?.setData(dataOf(props)), [props.samples]);
  return (
    <div class="chart" role="img" aria-label={`Chart of ${props.field === "cpu" ? "CPU" : "memory"} usage`}>
      <span ref={readout} class="readout" />
      <div ref={box} />
    </div>
  );
}
