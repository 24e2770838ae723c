/** Finds the class of a recorded error again. JavaScript cannot list classes, so a process knows those whose errors it has seen. */
import { hash, randomUUID } from 'node:crypto';

/** A handler may define a class again in each run, so the process forgets the oldest beyond this number. */
const CLASSES_MAX = 1_000;
/** A name of up to this length may come from a minifier, and so belong to another class in the next build. */
const MINIFIED_LENGTH_MAX = 3;
// biome-ignore format: the short entries share lines.
const BUILT_IN_CLASSES = [
  Object, Error, AggregateError, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError, DOMException,
];
const BUILT_IN = new Map<string, object>(BUILT_IN_CLASSES.map(({ name, prototype }) => [name, prototype]));

/** The prototypes by their ids. An id is a digest of the class's code, a dot, and a part that no other class has. */
const prototypes = new Map<string, object>();
const ids = new WeakMap<object, string>([...BUILT_IN].map(([name, prototype]) => [prototype, name]));

/** Returns the id of an error's class, and remembers that class. */
export function identifyClass(error: object): string {
  const prototype: object = Object.getPrototypeOf(error) ?? Object.prototype;
  const id = ids.get(prototype) ?? `${digestOf(prototype)}.${randomUUID().slice(-12)}`;
  if (isBuiltIn(id)) return id;
  ids.set(prototype, id);
  prototypes.set(id, prototype);
  const [oldest = ''] = prototypes.keys();
  if (prototypes.size > CLASSES_MAX) prototypes.delete(oldest);
  return id;
}

/** Whether every process knows the class of this id. */
export function isBuiltIn(id: string): boolean {
  return BUILT_IN.has(id);
}

/** Returns the prototype of a class, if this process has the class itself or exactly one with the same name and code. */
export function findClass(id: string): object | undefined {
  const exact = BUILT_IN.get(id) ?? prototypes.get(id);
  if (exact !== undefined) return exact;
  const prefix = `${id.split('.')[0]}.`;
  const [only, other] = [...prototypes].flatMap(([each, prototype]) => (each.startsWith(prefix) ? [prototype] : []));
  return other === undefined && !mayBeMinified(only?.constructor?.name ?? '') ? only : undefined;
}

/** Whether a class's name is too short to identify it. */
export function mayBeMinified(name: string): boolean {
  return name.length <= MINIFIED_LENGTH_MAX;
}

function digestOf(prototype: object): string {
  let text = '';
  for (let each: object | null = prototype; each !== null; each = Object.getPrototypeOf(each)) {
    const kind = each.constructor;
    if (typeof kind === 'function') text += `${kind.name}\n${Function.prototype.toString.call(kind)}\n`;
  }
  return hash('sha256', text).slice(0, 16);
}
