/**
 * Reads what the value of an option plainly means: null stands for "absent", a number may come as text, and a name may
 * have any letter case. Each function returns any other value unchanged, so that the option's check can refuse it.
 */

const DECIMAL = /^\s*[+-]?\d+(?:\.\d+)?\s*$/;

/** Converts a decimal text or a BigInt to a number. */
export function asNumber(value: unknown): unknown {
  if (typeof value === 'bigint' || (typeof value === 'string' && DECIMAL.test(value))) return Number(value);
  return value ?? undefined;
}

/** Converts a text to the one of these lower-case `choices` that it spells. */
export function asChoice(value: unknown, choices: readonly string[]): unknown {
  if (typeof value !== 'string') return value ?? undefined;
  const choice = value.trim().toLowerCase();
  return choices.includes(choice) ? choice : value;
}

/** Converts the texts "true" and "false" to a boolean. */
export function asBoolean(value: unknown): unknown {
  const choice = asChoice(value, ['true', 'false']);
  return choice === 'true' || choice === 'false' ? choice === 'true' : choice;
}

/** Converts a collection of names and values, such as a `Map` or `Headers`, to a plain object. */
export function asRecord(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value ?? undefined;
  if (!(Symbol.iterator in value)) return value;
  const entries = [...(value as Iterable<unknown>)];
  const isPair = (entry: unknown): entry is [string, unknown] => Array.isArray(entry) && entry.length === 2;
  return entries.every(isPair) ? Object.fromEntries(entries) : value;
}

/** Whether a value is an object that keeps its content in properties, unlike an array, a `Set`, a `Date` or a promise. */
export function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  // Unlike the prototype, the tag also identifies the objects of another realm, such as a Jest test.
  return Object.prototype.toString.call(value) === '[object Object]';
}
