// JSON that keeps every digit of a 64-bit integer. Those that a `number` would round are a `bigint`.

/** Most texts have none, and are parsed several times faster without a reviver. */
const LONG_INTEGER = /[:,[]\s*-?\d{16}/;

/** A browser that gives a reviver no `source` has no `JSON.rawJSON` either. */
function revive(_key: string, value: unknown, context?: { source?: string }): unknown {
  const source = context?.source ?? "";
  return !Number.isSafeInteger(value) && /^-?\d+$/.test(source) ? BigInt(source) : value;
}

export function parseJson(text: string): unknown {
  return JSON.parse(text, LONG_INTEGER.test(text) ? revive : undefined);
}

export function toJson(value: unknown): string {
  const { rawJSON } = JSON as unknown as { rawJSON: (text: string) => unknown };
  return JSON.stringify(value, (_key, it: unknown) => (typeof it === "bigint" ? rawJSON(String(it)) : it));
}
