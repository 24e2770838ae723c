/** The fields of an error that a journal keeps. docs/internals/workflows.md has their format. */
import { ERROR_FIELDS_BYTES_MAX } from '../limits.js';

/** A record has these apart from the other fields, or must not have them. */
const RESERVED: readonly string[] = ['name', 'message', 'code', 'step', 'stack', 'constructor', '__proto__'];
/** The most fields of one object that are looked at. */
const FIELDS_MAX = 256;
/** Stands for a value that the record leaves out. */
const OMITTED: readonly never[] = [];

/**
 * Returns the JSON text of an error's primitive fields and getters, and of the numbers and booleans one level down. It has
 * only the names of the other fields.
 */
export function encodeFields(error: unknown): string | undefined {
  if (typeof error !== 'object' || error === null) return undefined;
  const all = new Set([...Object.getOwnPropertyNames(error), ...gettersOf(error)]);
  const names = [...all].filter((name) => !RESERVED.includes(name));
  const members = names.slice(0, FIELDS_MAX).flatMap((name) => {
    const value = unlessThrowing(() => encodeField(Reflect.get(error, name), name === 'cause'));
    return value === undefined ? [] : { name, text: toMember(name, value) };
  });
  // A long text must not displace a status. Nor must the cause that a `StepFailedError` adds to the original's fields.
  members.sort((a, b) => Number(a.name === 'cause') - Number(b.name === 'cause') || a.text.length - b.text.length);
  let bytes = 1;
  const kept = members.flatMap(({ name, text }) => {
    const fitting = [text, toMember(name, OMITTED)].find(
      (each) => bytes + Buffer.byteLength(each) < ERROR_FIELDS_BYTES_MAX,
    );
    if (fitting !== undefined) bytes += Buffer.byteLength(fitting) + 1;
    return fitting ?? [];
  });
  return kept.length > 0 ? `{${kept.join()}}` : undefined;
}

/** Whether a text of `encodeFields` may leave out the value of a field. */
export function mayOmitValues(text: string | undefined): boolean {
  return text?.includes('":[]') === true;
}

/** Gives an error the fields of a record, but keeps a cause that it has. Reading an omitted value calls `onMiss`. */
export function restoreFields(error: Error, text: string | undefined, onMiss: () => void): void {
  if (typeof text !== 'string') return;
  for (const [name, json] of Object.entries(Object(JSON.parse(text)))) {
    if (RESERVED.includes(name) || (name === 'cause' && error.cause !== undefined)) continue;
    restoreField(error, name, json, onMiss);
  }
}

/** Gives a copy the class of its original. It hides the getters and conversions that fail for lack of unrecorded state. */
export function restoreClass(copy: Error, prototype: object): void {
  Object.setPrototypeOf(copy, prototype);
  const hideIfThrowing = (name: string, use: () => unknown): void => {
    try {
      use();
    } catch {
      const value: unknown = Reflect.get(Error.prototype, name);
      Object.defineProperty(copy, name, { value, writable: true, configurable: true });
    }
  };
  for (const name of gettersOf(copy)) hideIfThrowing(name, () => Reflect.get(copy, name));
  for (const name of ['toJSON', 'toString']) hideIfThrowing(name, () => Object(copy)[name]?.());
}

/** The names of the getters that an object inherits. */
function gettersOf(owner: object): string[] {
  const prototype: object | null = Object.getPrototypeOf(owner);
  if (prototype === null) return [];
  const members = Object.entries(Object.getOwnPropertyDescriptors(prototype));
  return [...members.flatMap(([name, { get }]) => (get === undefined ? [] : name)), ...gettersOf(prototype)];
}

function toMember(name: string, value: unknown): string {
  return `${JSON.stringify(name)}:${JSON.stringify(value)}`;
}

function encodeField(value: unknown, is_cause: boolean): unknown {
  if (value === null) return null;
  if (typeof value === 'string') return value.length < ERROR_FIELDS_BYTES_MAX ? value : OMITTED;
  if (typeof value !== 'object') return encodeScalar(value);
  // A plain object could not stand in for an array, a map or a buffer.
  if (Symbol.iterator in value) return OMITTED;
  const inner: [string, unknown][] = [];
  let count = 0;
  // This loop also finds inherited getters, such as the `status` of a `Response`.
  for (const name in value) {
    if (++count > FIELDS_MAX) break;
    // Loggers read a cause and its message, which must not count as a miss.
    if (is_cause && name === 'message') continue;
    const scalar = unlessThrowing(() => encodeScalar(Reflect.get(value, name)));
    if (scalar !== undefined) inner.push([name, name.startsWith('_') ? OMITTED : scalar]);
  }
  if (is_cause) return inner.length > 0 ? Object.fromEntries(inner) : undefined;
  return inner.some(([, each]) => each !== OMITTED) ? Object.fromEntries(inner) : OMITTED;
}

function encodeScalar(value: unknown): unknown {
  if (value === undefined || typeof value === 'function') return undefined;
  if (typeof value === 'boolean' || Number.isFinite(value)) return value;
  return typeof value === 'number' || typeof value === 'bigint' ? [typeof value, String(value)] : OMITTED;
}

function restoreField(owner: object, name: string, json: unknown, onMiss: () => void): void {
  const set = (value: unknown): void => {
    Object.defineProperty(owner, name, { value, enumerable: name !== 'cause', writable: true, configurable: true });
  };
  const get = (): unknown => {
    onMiss();
    return unlessThrowing(() => Reflect.get(Object.getPrototypeOf(owner), name, owner));
  };
  // The field is not enumerable, so that logging or copying the error does not read it.
  if (Array.isArray(json) && json.length === 0)
    Object.defineProperty(owner, name, { get, set, enumerable: false, configurable: true });
  else set(decodeField(json, onMiss));
}

function decodeField(json: unknown, onMiss: () => void): unknown {
  if (Array.isArray(json)) return json[0] === 'bigint' ? BigInt(json[1]) : Number(json[1]);
  if (typeof json !== 'object' || json === null) return json;
  const copy = {};
  for (const [name, inner] of Object.entries(json)) restoreField(copy, name, inner, onMiss);
  return copy;
}

function unlessThrowing(read: () => unknown): unknown {
  try {
    return read();
  } catch {
    return undefined;
  }
}
