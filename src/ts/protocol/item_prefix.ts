/** Frames items and requests that are encoded already, so that their bytes stay as they are. */
import { WireType } from './wire_reader.js';

/** Fields with a length. */
export const FramedField = {
  /** `AddRequest.items`: the bytes of an item stay as its producer wrote them. */
  item: (50 << 3) | WireType.BYTES,
  /** `AddManyRequest.adds`. */
  add: (1 << 3) | WireType.BYTES,
} as const;

/** Writes what comes before so many bytes in a `FramedField`; returns where they begin. */
export function writePrefix(target: Uint8Array, start: number, field: number, length: number): number {
  return writeVarint(target, writeVarint(target, start, field), length);
}

/** How many bytes that takes. */
export function prefixBytes(field: number, length: number): number {
  return varintBytes(field) + varintBytes(length);
}

/** The same by itself, before an item. */
export function itemPrefix(length: number): Uint8Array {
  const prefix = new Uint8Array(prefixBytes(FramedField.item, length));
  writePrefix(prefix, 0, FramedField.item, length);
  return prefix;
}

/** Writes a uint32; returns where it ended. */
export function writeVarint(target: Uint8Array, start: number, value: number): number {
  let at = start;
  let rest = value;
  while (rest >= 0x80) {
    target[at] = (rest & 0x7f) | 0x80;
    rest >>>= 7;
    at += 1;
  }
  target[at] = rest;
  return at + 1;
}

function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value >>> 7; rest > 0; rest >>>= 7) bytes += 1;
  return bytes;
}
