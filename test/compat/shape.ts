/** Comparison of JSON documents in which later releases may add keys. */

/** True for a JSON object, and false for arrays and null. */
export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** A copy of `actual` without the object keys that `released` lacks. Arrays keep all their elements. */
export function withoutAdditions(actual: unknown, released: unknown): unknown {
  if (Array.isArray(actual) && Array.isArray(released)) {
    return actual.map((element, index) => withoutAdditions(element, released[index]));
  }
  if (!isRecord(actual) || !isRecord(released)) return actual;
  const kept = Object.keys(released).filter((key) => key in actual);
  return Object.fromEntries(kept.map((key) => [key, withoutAdditions(actual[key], released[key])]));
}

/**
 * The path of every key in a JSON document, such as `groups[].members[].place`. Numeric keys count as array indexes.
 */
export function keyPaths(value: unknown, prefix = ''): string[] {
  if (Array.isArray(value)) return value.flatMap((element) => keyPaths(element, `${prefix}[]`));
  if (!isRecord(value)) return [];
  return Object.entries(value).flatMap(([key, inner]) => {
    if (/^\d+$/.test(key)) return keyPaths(inner, `${prefix}[]`);
    const path = prefix === '' ? key : `${prefix}.${key}`;
    return [path, ...keyPaths(inner, path)];
  });
}
