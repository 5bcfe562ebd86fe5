// The lines of several containers, merged by time and bounded in size.

export const LINES_MAX = 20_000;
export const LINE_LENGTH_MAX = 16_384;
const AVERAGE_LENGTH_MAX = 500;
/** The escape sequences that set a colour or a style, or fill the rest of the line with it. */
// eslint-disable-next-line no-control-regex
const COLOUR_CODES = /\x1b\[[\d;:]*[mK]/g;

export interface LogLine {
  id: number;
  /** RFC 3339 with nine decimals, so that it sorts as text. */
  time: string;
  source: string;
  text: string;
}

let nextId = 0;

/** Splits one container's stream into lines, and drops those that a resumed stream repeats. */
export class LogReader {
  /** The time of the last line; empty before the first. */
  time = "";
  /** Lines with that time, in all and in the current stream. */
  private seenAtTime = 0;
  private replayedAtTime = 0;
  private isReplaying = false;
  private partial = "";
  private decoder = new TextDecoder();

  constructor(private readonly source: string) {}

  /** Call before each stream. A line that the last one left unfinished will come again. */
  resume(): void {
    this.partial = "";
    this.decoder = new TextDecoder();
    this.replayedAtTime = 0;
    this.isReplaying = this.time !== "";
  }

  read(chunk: ArrayBuffer | Uint8Array): LogLine[] {
    const lines = (this.partial + this.decoder.decode(chunk, { stream: true })).split("\n");
    this.partial = (lines.pop() ?? "").slice(0, LINE_LENGTH_MAX + 100);
    return lines.flatMap((line) => this.parse(line));
  }

  /** The last line of a container that has exited needs no newline. */
  finish(): LogLine[] {
    const last = this.partial;
    this.partial = "";
    return last ? this.parse(last) : [];
  }

  private parse(line: string): LogLine[] {
    const [stamp = "", seconds, fraction = ""] = /^(\d{4}-\d\d-\d\dT[\d:]{8})(?:\.(\d+))?Z ?/.exec(line) ?? [];
    const time = seconds ? `${seconds}.${fraction.padEnd(9, "0")}Z` : this.time;
    if (this.isReplaying) {
      if (time < this.time || (time === this.time && ++this.replayedAtTime <= this.seenAtTime)) return [];
      this.isReplaying = false;
    }
    if (time >= this.time) {
      this.seenAtTime = time === this.time ? this.seenAtTime + 1 : 1;
      this.time = time;
    }
    const whole = line.slice(stamp.length).replace(/\r$/, "").replace(COLOUR_CODES, "");
    const text = whole.length > LINE_LENGTH_MAX ? `${whole.slice(0, LINE_LENGTH_MAX)}… (cut)` : whole;
    return [{ id: nextId++, time, source: this.source, text }];
  }
}

/** The newest lines of both, in the order of time. */
export function mergeLines(lines: LogLine[], added: LogLine[]): LogLine[] {
  const merged = lines.concat(added).sort((a, b) => (a.time < b.time ? -1 : a.time > b.time ? 1 : a.id - b.id));
  return lastLines(merged, LINES_MAX);
}

/** At most `count` lines from the end, and fewer if they are long. */
export function lastLines(lines: LogLine[], count: number): LogLine[] {
  let [start, characters] = [lines.length, 0];
  while (start > 0 && lines.length - start < count && characters < count * AVERAGE_LENGTH_MAX) {
    start -= 1;
    characters += lines[start]?.text.length ?? 0;
  }
  return lines.slice(start);
}
