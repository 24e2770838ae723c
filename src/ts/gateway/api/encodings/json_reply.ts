/** Encodes a reply as JSON. A large one is encoded in pieces, between which the event loop runs. */
import { concatInTurns, LONG_TASKS } from '../../../common/throttling/turn_budget.js';
import type { Message, ReceivedMessage } from '../../../store_client/queues/receiving/received_messages.js';
import type { Exchange } from '../exchange.js';
import { AT_ONCE_BYTES_MAX, VALUE_BYTES } from './json_body.js';
import { PIECE_BYTES } from './json_pieces.js';

/** The allowances for the name of a member, and for the fields of a message besides its body and headers. */
const MEMBER_BYTES = 16;
const MESSAGE_BYTES = 256;

/** A value that is built only when its turn comes. `weight` estimates its size in the units of `weigh`. */
class Deferred {
  readonly weight: number;
  readonly toJSON: () => unknown;

  constructor(weight: number, build: () => unknown) {
    this.weight = weight;
    this.toJSON = build;
  }
}

/** Large replies are encoded one at a time, because their text counts against no budget until it is complete. */
let last_large_reply: Promise<unknown> = Promise.resolve();

/** Like `messages.map(convert)`, for a list that goes into a reply unread. A large list is converted as it is encoded. */
export function listOfMessages<Each extends Message, Json>(
  messages: readonly Each[],
  convert: (message: Each) => Json,
): Json[] {
  if (messages.reduce((sum, each) => sum + weighMessage(each), 0) <= AT_ONCE_BYTES_MAX) return messages.map(convert);
  return messages.map((each) => new Deferred(weighMessage(each), () => convert(each)) as Json);
}

/** Encodes the result of an operation, and counts it as the reply of its exchange. Throws or rejects with ApiError. */
export function encodeReply(exchange: Pick<Exchange, 'countReply'>, result: unknown): Buffer | Promise<Buffer> {
  const weight = weigh(result);
  if (weight <= AT_ONCE_BYTES_MAX) {
    const bytes = Buffer.from(JSON.stringify(result));
    exchange.countReply(bytes.length);
    return bytes;
  }
  exchange.countReply(weight);
  const encoding = last_large_reply.then(async () => {
    const parts: Buffer[] = [];
    let text = '';
    let bytes = 0;
    const flush = (): void => {
      const part = Buffer.from(text);
      parts.push(part);
      bytes += part.length;
      text = '';
    };
    for (const piece of piecesOf(result)) {
      text += piece;
      if (text.length < PIECE_BYTES) continue;
      flush();
      await LONG_TASKS.pause();
    }
    flush();
    if (bytes > weight) exchange.countReply(bytes - weight);
    return concatInTurns(parts);
  });
  last_large_reply = encoding.then(ignore, ignore);
  return encoding;
}

/** Returns the value of an element of `listOfMessages`. */
export function builtValue(element: unknown): unknown {
  return element instanceof Deferred ? element.toJSON() : element;
}

function* piecesOf(given: unknown): Generator<string> {
  const value = builtValue(given);
  if (weigh(value) <= PIECE_BYTES) yield JSON.stringify(value) ?? 'null';
  else if (typeof value === 'string') {
    yield '"';
    for (let at = 0, end = 0; at < value.length; at = end) {
      // A surrogate pair stays in one piece.
      end = at + PIECE_BYTES + Number((value.codePointAt(at + PIECE_BYTES - 1) ?? 0) > 0xffff);
      yield JSON.stringify(value.slice(at, end)).slice(1, -1);
    }
    yield '"';
  } else if (Array.isArray(value)) {
    for (const [at, element] of value.entries()) {
      yield at === 0 ? '[' : ',';
      yield* piecesOf(element);
    }
    yield ']';
  } else {
    let separator = '{';
    for (const [name, member] of Object.entries(value as object)) {
      if (member === undefined) continue;
      yield `${separator}${JSON.stringify(name)}:`;
      yield* piecesOf(member);
      separator = ',';
    }
    yield separator === '{' ? '{}' : '}';
  }
}

/** Estimates the work and the memory of a value: the length of its texts, and an allowance for each member. */
export function weigh(value: unknown): number {
  if (typeof value === 'string') return value.length;
  if (typeof value !== 'object' || value === null) return 0;
  if (value instanceof Deferred) return value.weight;
  let weight = 0;
  if (Array.isArray(value)) for (const element of value) weight += MEMBER_BYTES + weigh(element);
  else for (const name in value) weight += MEMBER_BYTES + weigh((value as Record<string, unknown>)[name]);
  return weight;
}

/** Like `weigh`, for a decoded message. */
export function weighMessage({ body, headers, steps }: Message & Partial<Pick<ReceivedMessage, 'steps'>>): number {
  let weight = body.length + MESSAGE_BYTES;
  if (steps !== undefined) for (const { name, value } of steps) weight += VALUE_BYTES + name.length + value.length;
  for (const { name, value } of headers) weight += VALUE_BYTES + name.length + value.length;
  return weight;
}

function ignore(): void {}
