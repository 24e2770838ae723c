/** The fields of an error that a journal keeps. docs/internals/workflows.md has their format. */
import { type InspectOptions, inspect } from 'node:util';
import { ERROR_FIELDS_BYTES_MAX } from '../base/limits.js';

/** The field that marks an error which is no refusal. */
const EXHAUSTED = 'phxqueue:exhausted';
/** The field that names the fields which a record lacks, separated by spaces. */
const OMITTED = 'phxqueue:omitted';
/** The most characters of those names. */
const OMITTED_LENGTH_MAX = 256;
/** A record has these apart from the other fields, or must not have them. */
// biome-ignore format: the names share a line.
const RESERVED: readonly string[] = [
  'name', 'message', 'code', 'step', 'stack', 'constructor', '__proto__', EXHAUSTED, OMITTED,
];
/** The most fields of one object that are looked at. */
const FIELDS_MAX = 256;

/** Returns the JSON text of an error's primitive fields and getters, and of the numbers and booleans one level down. */
export function encodeFields(error: unknown, is_exhausted = false): string | undefined {
  if (typeof error !== 'object' || error === null) return undefined;
  const all = new Set([...Object.getOwnPropertyNames(error), ...gettersOf(error)]);
  const names = [...all].filter((name) => !RESERVED.includes(name));
  const omitted: string[] = [];
  const members = names.slice(0, FIELDS_MAX).flatMap((name) => {
    const original = unlessThrowing(() => Reflect.get(error, name));
    const value = unlessThrowing(() => encodeField(original));
    if (value === undefined && original !== undefined) omitted.push(name);
    return value === undefined ? [] : { name, text: `${JSON.stringify(name)}:${JSON.stringify(value)}` };
  });
  // A long text must not displace a status. Nor must the cause that a `StepFailedError` adds to the original's fields.
  members.sort((a, b) => Number(a.name === 'cause') - Number(b.name === 'cause') || a.text.length - b.text.length);
  if (is_exhausted) members.unshift({ name: EXHAUSTED, text: `"${EXHAUSTED}":true` });
  const toText = (): string => {
    const list = JSON.stringify(omitted.join(' ').slice(0, OMITTED_LENGTH_MAX));
    return `{${[...members.map(({ text }) => text), ...(omitted.length > 0 ? [`"${OMITTED}":${list}`] : [])].join()}}`;
  };
  while (Buffer.byteLength(toText()) > ERROR_FIELDS_BYTES_MAX) omitted.push(members.pop()?.name ?? '');
  return members.length + omitted.length > 0 ? toText() : undefined;
}

/** Whether the fields of a record say that its error is no refusal. */
export function hasExhaustedMark(text: string | undefined): boolean {
  return typeof text === 'string' && Object(JSON.parse(text))[EXHAUSTED] === true;
}

/** Gives an error the fields of a record. It keeps a cause that it has. */
export function restoreFields(error: Error, text: string | undefined): void {
  if (typeof text !== 'string') return;
  for (const [name, json] of Object.entries(Object(JSON.parse(text)))) {
    if (RESERVED.includes(name) || (name === 'cause' && error.cause !== undefined)) continue;
    const value = decodeField(json);
    const enumerable = name !== 'cause';
    Object.defineProperty(error, name, { value, enumerable, writable: true, configurable: true });
  }
}

/** Calls `onRead` when code reads a part of a copy that its record lacks. The read gives what it would give anyway. */
export function watchOmitted(copy: Error, text: string | undefined, onRead: (field: string) => void): void {
  const fields: Record<string, unknown> = Object(JSON.parse(text ?? '{}'));
  let is_printing = false;
  const noteRead = (field: string): void => void (is_printing || onRead(field));
  // `console.error` reads the cause, but chooses no branch.
  const print = (_depth: number, options: InspectOptions): string => {
    is_printing = true;
    try {
      return inspect(copy, { ...options, customInspect: false });
    } finally {
      is_printing = false;
    }
  };
  Object.defineProperty(copy, inspect.custom, { value: print });
  for (const name of Object.keys(fields)) {
    const value: unknown = RESERVED.includes(name) ? undefined : Reflect.get(copy, name);
    if (typeof value === 'object' && value !== null) Reflect.set(copy, name, watchObject(value, name, noteRead));
  }
  for (const name of String(fields[OMITTED] ?? '').match(/\S+/g) ?? []) {
    const value = unlessThrowing(() => Reflect.get(copy, name));
    Object.defineProperty(copy, name, {
      configurable: true,
      get() {
        noteRead(name);
        return value;
      },
      set(own: unknown) {
        Object.defineProperty(copy, name, { value: own, writable: true });
      },
    });
  }
}

/** An object in a copy lacks its original's class, and every field that is no number or boolean. */
function watchObject(object: object, name: string, onRead: (field: string) => void): object {
  const has = (target: object, key: string | symbol): boolean => {
    if (typeof key === 'string' && key !== 'toJSON' && !(key in target)) onRead(`${name}.${key}`);
    return key in target;
  };
  return new Proxy(object, {
    has,
    get: (target, key) => (has(target, key) ? Reflect.get(target, key) : undefined),
    getPrototypeOf(target) {
      onRead(`${name}.constructor`);
      return Object.getPrototypeOf(target);
    },
  });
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

function encodeField(value: unknown): unknown {
  if (value === null) return null;
  if (typeof value === 'string') return value.length < ERROR_FIELDS_BYTES_MAX ? value : undefined;
  if (typeof value !== 'object') return encodeScalar(value);
  // A plain object could not stand in for an array, a map or a buffer.
  if (Symbol.iterator in value) return undefined;
  const inner: [string, unknown][] = [];
  let count = 0;
  // This loop also finds inherited getters, such as the `status` of a `Response`.
  for (const name in value) {
    if (++count > FIELDS_MAX) break;
    const scalar = name.startsWith('_') ? undefined : unlessThrowing(() => encodeScalar(Reflect.get(value, name)));
    if (scalar !== undefined) inner.push([name, scalar]);
  }
  return inner.length > 0 ? Object.fromEntries(inner) : undefined;
}

function encodeScalar(value: unknown): unknown {
  if (typeof value === 'boolean' || Number.isFinite(value)) return value;
  return typeof value === 'number' || typeof value === 'bigint' ? [typeof value, String(value)] : undefined;
}

function decodeField(json: unknown): unknown {
  if (Array.isArray(json)) return json[0] === 'bigint' ? BigInt(json[1]) : Number(json[1]);
  if (typeof json !== 'object' || json === null) return json;
  return Object.fromEntries(Object.entries(json).map(([name, inner]) => [name, decodeField(inner)]));
}

function unlessThrowing(read: () => unknown): unknown {
  try {
    return read();
  } catch {
    return undefined;
  }
}
