/** A partial comparison that notices extra elements. AVA's own would take the list `[a, a, b]` for `[a]`. */
import type { ExecutionContext } from 'ava';

/** Asserts that `actual` has the properties of `expected`, and that its lists have the same lengths, at every depth. */
export function like(t: ExecutionContext, actual: unknown, expected: object, message?: string): void {
  t.like(actual, expected, message);
  const extra = extraElements(actual, expected);
  if (extra.length > 0) t.deepEqual(extra, [], `a list has extra elements${message ? `: ${message}` : ''}`);
}

function extraElements(actual: unknown, expected: unknown): unknown[] {
  const is_list = Array.isArray(expected);
  if (!is_list && !isPlainObject(expected)) return [];
  const nested = Object.entries(expected).flatMap(([key, value]) => extraElements(Object(actual)[key], value));
  return is_list && Array.isArray(actual) ? [...actual.slice(expected.length), ...nested] : nested;
}

function isPlainObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}
