// An edit, merged with what others have changed meanwhile, and then as a JSON merge patch (RFC 7386).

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

/** One value when the edit began, as it was edited, and as it is stored now. */
export interface Versions<T = unknown> {
  original: T;
  edited: T;
  current: T;
}

/** The fields that tell the items of Kubernetes' lists apart. A volume's name may occur in several mounts. */
const ITEM_KEYS = ["mountPath", "name", "containerPort", "port", "type", "key", "host", "path"];

/** Undefined unless each item has a value of its own for `key`. */
function itemsBy(key: string, list: unknown): Map<unknown, unknown> | undefined {
  if (!Array.isArray(list)) return undefined;
  const items = new Map(list.map((item: unknown) => [own(item, key), item]));
  const isUnique = items.size === list.length;
  return isUnique && [...items.keys()].every((id) => ["string", "number"].includes(typeof id)) ? items : undefined;
}

/** The order of the merged items. Undefined if both have changed it, unless the others only removed and appended. */
function orderOf({ original, edited, current }: Versions<unknown[]>): unknown[] | undefined {
  if (equal(original, edited)) return [...current, ...edited];
  const kept = original.filter((id) => current.includes(id));
  return equal(kept, current.slice(0, kept.length)) ? [...edited, ...current] : undefined;
}

function mergeLists(lists: Versions, path: string, conflicts: string[]): unknown[] | undefined {
  for (const key of ITEM_KEYS) {
    const [original, edited, current] = [lists.original ?? [], lists.edited, lists.current].map((it) =>
      itemsBy(key, it),
    );
    if (!original || !edited || !current) continue;
    const order = orderOf({ original: [...original.keys()], edited: [...edited.keys()], current: [...current.keys()] });
    if (!order) return undefined;
    const items = [...new Set(order)].map((id) => {
      const item = { original: original.get(id), edited: edited.get(id), current: current.get(id) };
      return mergeValues(item, `${path}[${String(id)}]`, conflicts);
    });
    return items.filter((item) => item !== undefined);
  }
}

function mergeValues(versions: Versions, path: string, conflicts: string[]): unknown {
  const { original, edited, current } = versions;
  if (equal(original, edited) || equal(edited, current)) return current;
  if (equal(original, current)) return edited;

  if (isMap(edited) && isMap(current) && isMap(original ?? {})) {
    const members = [...new Set([...Object.keys(current), ...Object.keys(edited)])].map((key) => {
      const member = { original: own(original, key), edited: own(edited, key), current: own(current, key) };
      return [key, mergeValues(member, path ? `${path}.${key}` : key, conflicts)] as const;
    });
    return Object.fromEntries(members.filter(([, value]) => value !== undefined));
  }

  const list = mergeLists(versions, path, conflicts);
  if (!list) conflicts.push(path);
  return list ?? current;
}

/** The current object with the edit's changes, and the fields that both have changed in different ways. */
export function merge(versions: Versions<Json>): { merged: Json; conflicts: string[] } {
  const conflicts: string[] = [];
  return { merged: mergeValues(versions, "", conflicts) as Json, conflicts };
}
