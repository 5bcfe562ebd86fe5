// The difference between two texts.

import { useState } from "preact/hooks";

import { count, printable } from "../lib/format";

export interface DiffLine {
  /** "@" stands for unchanged lines that are left out. */
  op: " " | "+" | "-" | "@";
  text: string;
}

export function DiffSize({ lines }: { lines: DiffLine[] }) {
  const of = (op: string) => lines.filter((line) => line.op === op).length;
  return (
    <span class="diff-size">
      <span class="good">+{of("+")}</span> <span class="bad">−{of("-")}</span>
    </span>
  );
}

export function Diff({ lines, limit = 400 }: { lines: DiffLine[]; limit?: number }) {
  const [whole, setWhole] = useState(false);
  const shown = whole || lines.length < limit + 5 ? lines : lines.slice(0, limit);
  return (
    <div class="diff">
      {shown.map(({ op, text }, index) => {
        const Line = op === "+" ? "ins" : op === "-" ? "del" : "div";
        return (
          <Line key={index} class={op === "@" ? "line gap" : "line"}>
            <span class="op">{op === "@" ? "⋯" : op}</span>
            <span>{op === "@" ? "" : printable(text)}</span>
          </Line>
        );
      })}
      {shown !== lines && (
        <button type="button" class="more" onClick={() => setWhole(true)}>
          Show {count(lines.length - limit, "more line")}
        </button>
      )}
    </div>
  );
}
