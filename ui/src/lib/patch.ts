// An edit as a JSON merge patch (RFC 7386), so that it leaves alone what others have changed meanwhile.

export type Json = Record<string, unknown>;

export function isMap(value: unknown): value is Json {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

const own = (map: unknown, key: string): unknown => (isMap(map) && Object.hasOwn(map, key) ? map[key] : undefined);

export function equal(a: unknown, b: unknown): boolean {
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((item, index) => equal(item, b[index]));
  if (isMap(a) && isMap(b))
    return [...Object.keys(a), ...Object.keys(b)].every((key) => equal(own(a, key), own(b, key)));
  return (a ?? null) === (b ?? null);
}

export function mergePatch(before: Json, after: Json): Json {
  const keys = [...new Set([...Object.keys(before), ...Object.keys(after)])];
  return Object.fromEntries(
    keys.flatMap((key) => {
      const [old, next] = [own(before, key), own(after, key)];
      if (equal(old, next)) return [];
      return [[key, isMap(old) && isMap(next) ? mergePatch(old, next) : (next ?? null)]];
    }),
  );
}

/** The fields that `patch` would overwrite although they have changed from `original` to `current`. */
export function conflicts(patch: Json, original: unknown, current: unknown, prefix = ""): string[] {
  return Object.entries(patch).flatMap(([key, value]) => {
    const [old, latest] = [own(original, key), own(current, key)];
    if (isMap(value)) return conflicts(value, old, latest, `${prefix}${key}.`);
    return equal(old, latest) || equal(value, latest) ? [] : [prefix + key];
  });
}
