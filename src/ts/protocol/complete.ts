/** Gives a message that stays within one process the form that encoding and decoding would give it. */
import { SCHEMAS } from './generated/schemas.js';
import { decode, type Init, type MessageName, type Messages } from './messages.js';
import { CheckedRecord } from './queues/checked_record.js';

/** Chooses the bytes that the result holds for a byte field. */
type KeepBytes = (bytes: Uint8Array) => Uint8Array;
type Completer = (message: object, keepBytes: KeepBytes) => object;

const COMPLETERS = new Map<MessageName, Completer>();

/**
 * Like `decode(name, encode(name, message))`: missing fields get their defaults, unknown ones are dropped, text is
 * well-formed, and an `int64` is whole. The result shares nothing with `message` except bytes and checked records. A
 * 32-bit field is not wrapped around.
 */
export function complete<Name extends MessageName>(
  name: Name,
  message: Init<Messages[Name]>,
  keepBytes: KeepBytes = same,
): Messages[Name] {
  return completerOf(name)(message as object, keepBytes) as Messages[Name];
}

function completerOf(name: MessageName): Completer {
  const known = COMPLETERS.get(name);
  if (known !== undefined) return known;
  const copy = compile(name);
  const keepRecord: Completer = (message, keep) => (message instanceof CheckedRecord ? message : copy(message, keep));
  const completer = name === 'QueueMessage' ? keepRecord : copy;
  COMPLETERS.set(name, completer);
  return completer;
}

/** Each message gets its own object literal, because a loop over field names would be slower than the codecs. */
function compile(name: MessageName): Completer {
  const defaults: Readonly<Record<string, unknown>> = { ...decode(name, new Uint8Array(0)) };
  const nested: Completer[] = [];
  const fields = SCHEMAS[name].fields.map(([field, kind]) => {
    const fallback = defaults[field];
    const convert = (value: string): string => {
      if (kind === 'i64') return `whole(${value})`;
      if (typeof kind === 'object') {
        return `nested[${nested.push(completerOf('one' in kind ? kind.one : kind.list)) - 1}](${value}, keepBytes)`;
      }
      return typeof fallback === 'string' || typeof fallback === 'object' ? `scalar(${value}, keepBytes)` : value;
    };
    const given = `message.${field}`;
    return Array.isArray(fallback)
      ? `${field}: ${given} == null ? [] : ${given}.map((each) => ${convert('each')})`
      : `${field}: ${given} == null ? defaults.${field} : ${convert(given)}`;
  });
  const source = `return (message, keepBytes) => ({ ${fields.join(', ')} })`;
  return new Function('defaults', 'nested', 'whole', 'scalar', source)(defaults, nested, whole, scalar);
}

function whole(value: number): number {
  // Adding 0 turns -0 into 0.
  return Number.isFinite(value) ? Math.trunc(value) + 0 : 0;
}

function scalar(value: unknown, keepBytes: KeepBytes): unknown {
  if (typeof value === 'string') return (value as string & { toWellFormed(): string }).toWellFormed();
  return value instanceof Uint8Array ? keepBytes(value) : value;
}

function same(bytes: Uint8Array): Uint8Array {
  return bytes;
}
