/**
 * Stores the defaults that a schema would compute again for each attempt, such as a random id. Standard Schema does not
 * describe defaults, so they are found by validating again.
 */
import { isDeepStrictEqual, types } from 'node:util';

/** How many field names are tried one by one, if the schema refuses them together. */
const NAMES_MAX = 16;
/** How deep a default is searched for times. */
const DEPTH_MAX = 4;
/** A time this close to the present may come from the clock, as an expiry does. */
const CLOCK_DISTANCE_MS_MAX = 366 * 86_400_000;

/** The result of a validation. It has no `body` after a refusal. */
interface Verdict {
  readonly body?: unknown;
  readonly error?: unknown;
}

/** The codec and the schema of one body. Both functions may throw. */
interface Format<Encoded> {
  readonly validate: (encoded: Encoded) => Verdict | Promise<Verdict>;
  /** Encodes a changed copy of the body. */
  readonly edit: (change: (copy: unknown) => void) => Encoded;
}

/** A field that only the schema's output has. */
interface Field {
  readonly parents: readonly string[];
  readonly name: string;
  readonly value: unknown;
}

/** Yields each validation, so that the same code serves synchronous and asynchronous schemas. */
type Trials<Result> = Generator<Verdict | Promise<Verdict>, Result, Verdict>;

/**
 * Adds each absent field whose default varies, if the schema then keeps it. `output` is what the schema has made of
 * `input`, the decoded body. It returns a promise only if the schema does.
 */
export function addVaryingDefaults<Encoded>(
  encoded: Encoded,
  input: unknown,
  output: unknown,
  format: Format<Encoded>,
): Encoded | Promise<Encoded> {
  const absent = findAbsent(input, output);
  return absent.length === 0 ? encoded : run(fill(encoded, absent, format), {});
}

function findAbsent(whole_input: unknown, whole_output: unknown): Field[] {
  const found: Field[] = [];
  // The body of a codec may have cycles.
  const seen = new Set<object>();
  function visit(input: unknown, output: unknown, parents: readonly string[]): void {
    if (!isContainer(input) || !isContainer(output) || seen.has(input)) return;
    if (Array.isArray(input) !== Array.isArray(output)) return;
    seen.add(input);
    for (const name of Object.keys(output)) {
      const given = input[name];
      const value = output[name];
      if (given === undefined && value !== undefined) found.push({ parents, name, value });
      else if (typeof given === 'object' && Object.hasOwn(input, name)) visit(given, value, [...parents, name]);
    }
  }
  visit(whole_input, whole_output, []);
  return found;
}

function* fill<Encoded>(encoded: Encoded, absent: readonly Field[], format: Format<Encoded>): Trials<Encoded> {
  const second = yield* validate(() => encoded, format);
  if (second === undefined) return encoded;
  const varying = absent.filter((field) => !has(second.output, field) || hasTime(field));
  if (varying.length === 0) return encoded;
  if (!varying.some(hasTime)) {
    const filled = yield* fillIfKept(varying, format);
    if (filled !== undefined) return filled;
  }
  const kept = yield* findKept(varying, format);
  return kept.length === 0 ? encoded : ((yield* fillIfKept(kept, format)) ?? encoded);
}

function* fillIfKept<Encoded>(fields: readonly Field[], format: Format<Encoded>): Trials<Encoded | undefined> {
  const trial = yield* validate(() => withFields(fields, format), format);
  return trial !== undefined && fields.every((field) => has(trial.output, field)) ? trial.encoded : undefined;
}

/** Tries other times than the present, because a transform that reads the clock would seem to keep that one. */
function* findKept<Encoded>(fields: readonly Field[], format: Format<Encoded>): Trials<Field[]> {
  const trial = yield* validate(() => withFields(fields.map(backdated), format), format);
  if (trial !== undefined) return fields.filter((field) => has(trial.output, backdated(field)));
  // One default that the schema refuses as an input must not cost the others.
  const names = [...new Set(fields.map(({ name }) => name))].slice(0, NAMES_MAX);
  if (names.length === 1) return [];
  const kept: Field[][] = [];
  for (const name of names) {
    const named = fields.filter((field) => field.name === name);
    kept.push(yield* findKept(named, format));
  }
  return kept.flat();
}

/** Returns undefined for any failure, because the body is valid as it was given. */
function* validate<Encoded>(
  encode: () => Encoded,
  format: Format<Encoded>,
): Trials<{ encoded: Encoded; output: unknown } | undefined> {
  try {
    const encoded = encode();
    const { body, error } = yield format.validate(encoded);
    return error === undefined ? { encoded, output: body } : undefined;
  } catch {
    return undefined;
  }
}

function run<Result>(trials: Trials<Result>, verdict: Verdict): Result | Promise<Result> {
  const next = trials.next(verdict);
  if (next.done) return next.value;
  return next.value instanceof Promise
    ? next.value.then((each: Verdict) => run(trials, each))
    : run(trials, next.value);
}

function withFields<Encoded>(fields: readonly Field[], format: Format<Encoded>): Encoded {
  return format.edit((copy) => {
    for (const { parents, name, value } of fields) {
      const parent = valueAt(copy, parents);
      if (isContainer(parent)) parent[name] = value;
    }
  });
}

function has(output: unknown, { parents, name, value }: Field): boolean {
  return isDeepStrictEqual(valueAt(output, [...parents, name]), value);
}

function valueAt(root: unknown, path: readonly string[]): unknown {
  return path.reduce<unknown>((value, name) => (isContainer(value) ? value[name] : undefined), root);
}

/** Two validations usually read the same time from the clock, so comparing them does not reveal such a default. */
function hasTime({ value }: Field): boolean {
  return !Object.is(secondEarlier(value, 0), value);
}

function backdated({ parents, name, value }: Field): Field {
  return { parents, name, value: secondEarlier(value, 0) };
}

/** Moves the times near the present: Dates, their JSON, and Unix times. It returns a value without any as it is. */
function secondEarlier(value: unknown, depth: number): unknown {
  if (types.isDate(value)) return isNear(value.getTime()) ? new Date(value.getTime() - 1_000) : value;
  if (typeof value === 'number') {
    if (isNear(value)) return value - 1_000;
    return isNear(value * 1_000) ? value - 1 : value;
  }
  if (typeof value === 'string') {
    const ms = value.endsWith('Z') ? Date.parse(value) : Number.NaN;
    return isNear(ms) && new Date(ms).toJSON() === value ? new Date(ms - 1_000).toJSON() : value;
  }
  if (!isContainer(value) || depth === DEPTH_MAX) return value;
  const entries = Object.entries(value).map(([name, each]): [string, unknown] => [
    name,
    secondEarlier(each, depth + 1),
  ]);
  if (entries.every(([name, each]) => Object.is(each, value[name]))) return value;
  return Array.isArray(value) ? entries.map(([, each]) => each) : Object.fromEntries(entries);
}

function isNear(time_ms: number): boolean {
  return Math.abs(time_ms - Date.now()) <= CLOCK_DISTANCE_MS_MAX;
}

function isContainer(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !ArrayBuffer.isView(value);
}
