/** Checks the parts of a request against their schemas, and explains the first violation. */
import { nearestName } from '../../common/options/nearest.js';
import { asBoolean, asChoice, asNumber, isRecord } from '../../common/options/option_values.js';
import { describeType } from '../../common/text/describe.js';
import { NAME_RULE } from './fields.js';
import { ApiError, invalidField, memberPath, OutOfRangeError } from './problem.js';
import { type TObject, Type } from './schema.js';

/**
 * Makes the validator change nothing, and report the schema and the value of a violation. Compiling the schema of
 * schemas would hold up the thread for the first request.
 */
export const VALIDATOR_OPTIONS = {
  coerceTypes: false,
  removeAdditional: false,
  useDefaults: false,
  verbose: true,
  meta: false,
  validateSchema: false,
};

/** The schema of a part for which a route has none. */
export const NO_FIELDS = Type.Object({});

/** The key of a function in a field's schema, which returns what a value that does not fit the schema plainly means. */
export const READ_VALUE = Symbol('read value');

/** A longer name cannot be a misspelling, and comparing it would be slow. */
const NAME_LENGTH_MAX = 80;

/** An error of the validator. */
interface Violation {
  readonly keyword: string;
  readonly instancePath: string;
  readonly params: Readonly<Record<string, unknown>>;
  readonly message?: string;
  readonly data?: unknown;
  readonly parentSchema?: {
    readonly properties?: object;
    readonly description?: string;
    readonly contentMediaType?: string;
  };
}

/** Compiles a JSON schema with `VALIDATOR_OPTIONS`, and keeps the result. A request of Fastify is such a compiler. */
export interface SchemaCompiler {
  compileValidationSchema(schema: never): { (value: unknown): boolean; readonly errors?: unknown };
}

/** Throws ApiError unless `value` fits `schema`. The schema is compiled on first use, which keeps start-up short. */
export function validate(compiler: SchemaCompiler, schema: TObject, value: unknown, noun: string): void {
  const check = compiler.compileValidationSchema(schema as never);
  if (check(value)) return;
  const [violation] = (check.errors ?? []) as readonly Violation[];
  throw violation === undefined ? new ApiError('invalid_argument', `a ${noun} is invalid`) : explain(violation, noun);
}

/**
 * Like `validate`, but it first replaces the fields of `value` that do not fit with what they plainly mean, such as a
 * number for a text of digits. With `drops_unset`, it removes the fields that are null, and the optional lists that are
 * empty, although their schemas forbid it.
 */
export function validateLoosely(
  compiler: SchemaCompiler,
  schema: TObject,
  value: unknown,
  noun: string,
  drops_unset = false,
): void {
  // A request that fits as it is does not pay for the conversions.
  if (compiler.compileValidationSchema(schema as never)(value)) return;
  readFields(schema, value, drops_unset);
  validate(compiler, schema, value, noun);
}

/** The keywords of a schema that `readValue` follows. */
interface LooseSchema {
  readonly type?: string | readonly string[];
  readonly enum?: readonly string[];
  readonly items?: LooseSchema;
  readonly minItems?: number;
  readonly properties?: object;
  readonly required?: readonly string[];
  readonly [READ_VALUE]?: (value: unknown) => unknown;
}

function readFields({ properties = {}, required = [] }: LooseSchema, value: unknown, drops_unset: boolean): void {
  if (!isRecord(value)) return;
  for (const [name, schema] of Object.entries(properties) as [string, LooseSchema][]) {
    if (value[name] === undefined) continue;
    const read = readValue(schema, value[name], drops_unset);
    const is_forbidden_null = read === null && !hasType(schema, 'null');
    const is_unset_list = Array.isArray(read) && read.length === 0 && schema.minItems === 1 && !required.includes(name);
    if (read === undefined || (drops_unset && (is_forbidden_null || is_unset_list)))
      Reflect.deleteProperty(value, name);
    else Reflect.set(value, name, read);
  }
}

function readValue(schema: LooseSchema, value: unknown, drops_unset: boolean): unknown {
  const { items, enum: choices, [READ_VALUE]: read } = schema;
  if (read !== undefined) return read(value);
  if (items !== undefined && Array.isArray(value)) return value.map((item) => readValue(items, item, drops_unset));
  readFields(schema, value, drops_unset);
  if (typeof value !== 'string') return value;
  if (choices !== undefined) return asChoice(value, choices);
  if (hasType(schema, 'integer') || hasType(schema, 'number')) return asNumber(value);
  return hasType(schema, 'boolean') ? asBoolean(value) : value;
}

function hasType({ type }: LooseSchema, name: string): boolean {
  return Array.isArray(type) ? type.includes(name) : type === name;
}

/** Parses the query of a URL, with numbers and booleans where `schema` expects them. Throws ApiError. */
export function parseQuery(url: string, { properties }: TObject): object {
  const start = url.indexOf('?');
  if (start === -1) return {};
  const values = new Map<string, unknown>();
  for (const pair of url.slice(start + 1).split('&')) {
    if (pair === '') continue;
    const [encoded_name = '', ...rest] = pair.split('=');
    const name = decodeComponent(encoded_name, encoded_name);
    if (values.has(name)) throw invalidField(memberPath('', name), 'must be given only once');
    const type: unknown = Reflect.get(properties[name] ?? {}, 'type');
    values.set(name, convert(decodeComponent(rest.join('='), name), type));
  }
  return Object.fromEntries(values);
}

function decodeComponent(text: string, name: string): string {
  try {
    return decodeURIComponent(text.replaceAll('+', ' '));
  } catch {
    throw invalidField(memberPath('', name), 'must be percent-encoded UTF-8');
  }
}

function convert(text: string, type: unknown): unknown {
  if ((type === 'integer' || type === 'number') && /^-?\d+(?:\.\d+)?$/.test(text)) return Number(text);
  if (type === 'boolean' && (text === 'true' || text === 'false')) return text === 'true';
  return text;
}

function explain(violation: Violation, noun: string): ApiError {
  const { keyword, instancePath, params, data, parentSchema } = violation;
  // The path is a JSON Pointer, which escapes "/" and "~".
  const steps = instancePath
    .split('/')
    .slice(1)
    .map((step) => step.replaceAll('~1', '/').replaceAll('~0', '~'));
  const path = steps.reduce((parent, step) => memberPath(parent, step, /^\d{1,4}$/.test(step)), '');
  if (keyword === 'required' || keyword === 'additionalProperties') {
    // A missing field is often a misspelled one, which is the more helpful thing to report.
    const known = Object.keys(parentSchema?.properties ?? {});
    const unknown = Object.keys(data ?? {}).find((name) => !known.includes(name));
    if (unknown !== undefined) {
      return invalidField(memberPath(path, unknown), `is not a known ${noun}: ${suggestion(unknown, known)}`);
    }
    return invalidField(memberPath(path, String(params['missingProperty'])), 'is required');
  }
  if (path === '') return new ApiError('invalid_argument', 'the body must be a JSON object');
  if (keyword === 'maxItems') {
    return new ApiError('request_too_large', `${path} may have at most ${params['limit']} elements`, path);
  }
  if (keyword === 'minimum' || keyword === 'maximum')
    return new OutOfRangeError(path, keyword, Number(params['limit']));
  return invalidField(path, ruleOf(violation));
}

function suggestion(unknown: string, known: readonly string[]): string {
  if (known.length === 0) return 'this route takes none';
  const nearest = unknown.length <= NAME_LENGTH_MAX ? nearestName(unknown, known) : undefined;
  return nearest === undefined ? `use ${known.join(', ')}` : `did you mean ${nearest}?`;
}

function ruleOf({ keyword, params, message = 'is invalid', parentSchema, data }: Violation): string {
  switch (keyword) {
    case 'type':
      if (parentSchema?.contentMediaType === 'application/json')
        return `must be a string of JSON text, not ${describeType(data)}: encode it, as in "42" or "{\\"ok\\":true}"`;
      return `must be ${withArticle(String(params['type']).replace(',', ' or '))}, not ${
        typeof data === 'number' && String(params['type']).includes('integer') ? data : describeType(data)
      }`;
    case 'enum':
      return `must be one of ${String(params['allowedValues']).replaceAll(',', ', ')}`;
    case 'pattern':
      // The description of a field that holds a name may say what the field is for, and not what it accepts.
      if (params['pattern'] === NAME_RULE.pattern) return `is invalid. ${NAME_RULE.description}`;
      return `is invalid. ${parentSchema?.description ?? message}`;
    case 'format':
      return 'must be an RFC 3339 time, such as 2030-01-31T12:00:00Z';
    case 'minLength':
    case 'minItems':
      return params['limit'] === 1 ? 'must not be empty' : message;
    default:
      return message.replace('NOT', 'not');
  }
}

function withArticle(noun: string): string {
  return `${/^[aeiou]/.test(noun) ? 'an' : 'a'} ${noun}`;
}
