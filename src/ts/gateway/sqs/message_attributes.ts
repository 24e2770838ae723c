/** Converts between the attributes of an SQS message and the headers of a message. */
import { isUtf8 } from 'node:buffer';
import { createHash } from 'node:crypto';
import type { MessageHeader } from '../../protocol/messages.js';
import { type Static, Type } from '../api/schema.js';
import { structure } from './action.js';
import { checkParameter, quoted } from './errors.js';

/** The headers that hold system attributes. No message attribute may begin with `AWS.`. */
export const SYSTEM_HEADERS = { trace: 'AWS.TraceHeader', group: 'AWS.MessageGroupId' } as const;

/** Matches a character that XML 1.0 forbids, and therefore SQS. */
export const FORBIDDEN_CHARACTER = /[^\t\n\r\x20-\ud7ff\ue000-\ufffd\u{10000}-\u{10ffff}]/u;

const ATTRIBUTES_MAX = 10;
const NAME_LENGTH_MAX = 256;
const NAME = /^(?!aws\.|amazon\.)[\p{L}\p{M}\p{N}_-]+(?:\.[\p{L}\p{M}\p{N}_-]+)*$/iu;
const DATA_TYPE = /^(?:String|Number|Binary)(?:\..+)?$/;
const NUMBER = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;

/** The schema of `MessageAttributes` and `MessageSystemAttributes`. */
export const Attributes = Type.Record(
  structure({ DataType: Type.String(), StringValue: Type.String(), BinaryValue: Type.String() }),
);

/** The attributes of a message, by name. */
export type Attributes = Static<typeof Attributes>;

/** Checks and converts the attributes of a new message. The result has the types of SQS. Throws SqsError. */
export function parseMessageAttributes(attributes: Attributes): MessageHeader[] {
  const entries = Object.entries(attributes);
  checkParameter(entries.length <= ATTRIBUTES_MAX, `a message may have at most ${ATTRIBUTES_MAX} attributes`);
  return entries.map(([name, { DataType: type = '', StringValue = '', BinaryValue = '' }]) => {
    const check = (condition: boolean, rule: string): void =>
      checkParameter(condition, `the message attribute ${quoted(name)} ${rule}`);
    check(
      name.length <= NAME_LENGTH_MAX && NAME.test(name),
      'needs a name of letters, digits, "-", "_" and single inner periods that does not begin with "AWS." or "Amazon."',
    );
    check(type.length <= NAME_LENGTH_MAX && DATA_TYPE.test(type), 'needs the DataType String, Number or Binary');
    if (isBinary(type)) {
      const value = Buffer.from(BinaryValue, 'base64');
      check(value.length > 0 && value.toString('base64') === BinaryValue, 'needs a BinaryValue in base64');
      return { name, type, value };
    }
    check(StringValue !== '', 'needs a StringValue');
    check(!FORBIDDEN_CHARACTER.test(StringValue), 'has a character that XML forbids');
    check(!type.startsWith('Number') || NUMBER.test(StringValue), 'must be a number');
    return { name, type, value: Buffer.from(StringValue) };
  });
}

/** Returns an attribute as a header, in which an empty type stands for text. */
export function toHeader(attribute: MessageHeader): MessageHeader {
  return attribute.type === 'String' ? { ...attribute, type: '' } : attribute;
}

/** Returns the headers that a receive asks for, with the types of SQS. A pattern is `All`, a name or `prefix.*`. */
export function selectAttributes(headers: readonly MessageHeader[], patterns: readonly string[]): MessageHeader[] {
  const matches = (name: string, pattern: string): boolean =>
    ['All', '*', name].includes(pattern) || (pattern.endsWith('.*') && name.startsWith(pattern.slice(0, -2)));
  const selected = headers.filter(({ name }) => !name.startsWith('AWS.') && patterns.some((p) => matches(name, p)));
  // A reply has one value for each name, and the digest must cover no other.
  return [...new Map(selected.map((header) => [header.name, header])).values()].map(({ name, type, value }) => {
    if (!isBinary(type) && !isUtf8(value)) return { name, type: 'Binary', value };
    return { name, type: DATA_TYPE.test(type) ? type : 'String', value };
  });
}

/** Returns attributes in the form that a reply has. */
export function attributesJson(attributes: readonly MessageHeader[]): Attributes {
  const members = attributes.map(({ name, type: DataType, value }) => {
    const text = Buffer.from(value).toString(isBinary(DataType) ? 'base64' : 'utf8');
    return [name, isBinary(DataType) ? { DataType, BinaryValue: text } : { DataType, StringValue: text }];
  });
  return Object.fromEntries(members);
}

/** Returns the digest with which clients check attributes, or undefined if there are none. */
export function md5OfAttributes(attributes: readonly MessageHeader[]): string | undefined {
  if (attributes.length === 0) return undefined;
  const hash = createHash('md5');
  const addWithLength = (bytes: Uint8Array): void => {
    const length = Buffer.alloc(4);
    length.writeUInt32BE(bytes.length);
    hash.update(length).update(bytes);
  };
  for (const { name, type, value } of attributes.toSorted((one, other) => (one.name < other.name ? -1 : 1))) {
    addWithLength(Buffer.from(name));
    addWithLength(Buffer.from(type));
    hash.update(Uint8Array.of(isBinary(type) ? 2 : 1));
    addWithLength(value);
  }
  return hash.digest('hex');
}

/** Returns the digest with which clients check a body. */
export function md5OfBody(body: string | Uint8Array): string {
  return createHash('md5').update(body).digest('hex');
}

function isBinary(type: string): boolean {
  return type === 'Binary' || type.startsWith('Binary.');
}
