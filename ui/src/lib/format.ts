// Durations, quantities and other people's text, as they are shown.

const SECONDS: Record<string, number> = { s: 1, m: 60, h: 3600, d: 86_400, y: 31_536_000 };

/** One unit, or two while the first is small: 45s, 2m5s, 17m, 3h20m, 9d. */
export function duration(milliseconds: number): string {
  const total = Math.max(0, Math.floor(milliseconds / 1000));
  const units = Object.entries(SECONDS).reverse();
  const index = units.findIndex(([, size]) => total >= size);
  const [unit, size] = units[index] ?? ["s", 1];
  const [small, smallSize] = (index >= 0 && units[index + 1]) || ["", Infinity];
  const whole = Math.floor(total / size);
  const rest = Math.floor((total % size) / smallSize);
  return whole < 5 && rest > 0 ? `${whole}${unit}${rest}${small}` : `${whole}${unit}`;
}

/** Milliseconds, for a duration as a Table prints it. */
export function parseDuration(text: string): number | undefined {
  if (!/^(\d+[smhdy])+$/.test(text)) return undefined;
  const parts = [...text.matchAll(/(\d+)(\D)/g)];
  return parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (SECONDS[unit] ?? 0) * 1000, 0);
}

const SUFFIXES: Record<string, number> = { n: 1e-9, u: 1e-6, m: 1e-3, "": 1 };
[..."kMGTPE"].forEach((letter, index) => {
  SUFFIXES[letter] = 1000 ** (index + 1);
  SUFFIXES[`${letter.toUpperCase()}i`] = 1024 ** (index + 1);
});

/** Cores or bytes; 0 for what is not a quantity. */
export function quantity(text = ""): number {
  const [, number, suffix = ""] = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([a-zA-Z]*)$/.exec(text) ?? [];
  return Number(number) * (SUFFIXES[suffix] ?? 0) || 0;
}

export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.max(0, Math.min(units.length - 1, Math.floor(Math.log2(value) / 10)));
  const scaled = value / 1024 ** power;
  return `${Number(scaled.toFixed(scaled < 10 ? 1 : 0))} ${units[power]}`;
}

export function cores(value: number): string {
  if (value < 1) return `${Number((value * 1000).toFixed(value < 0.01 ? 1 : 0))}m`;
  return `${Number(value.toFixed(value < 10 ? 2 : 0))} ${value === 1 ? "core" : "cores"}`;
}

const grouped = new Intl.NumberFormat("en");
export const number = (value: number): string => grouped.format(value);

export function count(value: number, singular: string, plural = `${singular}s`): string {
  return `${number(value)} ${value === 1 ? singular : plural}`;
}

/** Makes control characters visible, and those that would reverse the text around them. Tabs and newlines stay. */
export function printable(text: string): string {
  return text.replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, (character) => {
    if (character === "\n" || character === "\t") return character;
    const code = character.charCodeAt(0);
    return code < 0x100 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u${code.toString(16)}`;
  });
}

export const capitalize = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);

/** A key by which web-2 sorts before web-10. */
export function naturalKey(text: string): string {
  return text.toLowerCase().replace(/\d+/g, (digits) => digits.padStart(19, "0"));
}

export function compare(a: string | number, b: string | number): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
