/** Wraps already encoded items and requests in length-delimited fields, so that their bytes stay unchanged. */

import { varintBytes, writeVarint } from '../common/encoding/varint.js';
import { AddManyRequestTag, AddRequestTag } from './generated/types.js';

/** The tags of the two fields whose content is passed through already encoded. */
export const FramedField = { item: AddRequestTag.items, add: AddManyRequestTag.adds } as const;

/** Writes the prefix (tag and length) of a `FramedField` and returns the offset of its content. */
export function writePrefix(target: Uint8Array, start: number, field: number, length: number): number {
  return writeVarint(target, writeVarint(target, start, field), length);
}

/** Returns the number of bytes that `writePrefix` writes. */
export function prefixBytes(field: number, length: number): number {
  return varintBytes(field) + varintBytes(length);
}

/** Returns the prefix of an item of `length` bytes in an AddRequest, as a new array. */
export function itemPrefix(length: number): Uint8Array {
  const prefix = new Uint8Array(prefixBytes(FramedField.item, length));
  writePrefix(prefix, 0, FramedField.item, length);
  return prefix;
}
