/** Objects as bytes. */
import { PhxError } from '../errors.js';

/** Turns objects into the bytes of an item and back. Both may throw. */
export interface Codec<T> {
  readonly encode: (object: T) => Uint8Array;
  readonly decode: (bytes: Uint8Array) => T;
}

/**
 * JSON in UTF-8. With a check of what was read its result has a type; what does not pass throws PhxError PROTOBUF_PARSE, as does what
 * is no JSON.
 */
export function json(): Codec<unknown>;
export function json<T>(isWanted: (value: unknown) => value is T): Codec<T>;
export function json(isWanted: (value: unknown) => boolean = () => true): Codec<unknown> {
  return {
    encode: (object) => {
      const text: unknown = JSON.stringify(object);
      if (typeof text !== 'string') throw new TypeError(`${typeof object} is nothing that JSON has`);
      return Buffer.from(text, 'utf8');
    },
    decode: (bytes) => {
      const value = parsed(bytes);
      if (!isWanted(value)) throw new PhxError('PROTOBUF_PARSE', 'the JSON of an item is not what it should be');
      return value;
    },
  };
}

function parsed(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes));
  } catch (cause) {
    throw new PhxError('PROTOBUF_PARSE', 'an item holds no JSON', { cause });
  }
}
