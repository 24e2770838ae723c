/**
 * An order-dependent digest of a sequence of items, computed from each item's cursor and checksum. Two sequences that
 * differ in exactly one checksum always have different digests. Other sequences collide about once in 2^60.
 */

/**
 * Both multipliers are 3 modulo 8. Multiplier - 1 is then divisible by 2 only once, so that swapping two items changes
 * the digest even if their checksums are similar.
 */
const MULTIPLIER_A = 0x2c1b_3c6b;
const MULTIPLIER_B = 0x297a_2d3b;
const CURSOR_MULTIPLIER = 0x9e37_79b1;

/** The number of items in a sequence and their 64-bit digest. */
export interface Digest {
  readonly items: number;
  /** The two halves of the digest, as signed 32-bit integers. */
  readonly a: number;
  readonly b: number;
}

/** The digest of no items. */
export const EMPTY_DIGEST: Digest = { items: 0, a: 0, b: 0 };

/** Whether two digests have the same item count and value. */
export function sameDigest(one: Digest, other: Digest): boolean {
  return one.items === other.items && one.a === other.a && one.b === other.b;
}

/** A digest to which items are added one at a time. */
export class RunningDigest implements Digest {
  items = 0;
  a = 0;
  b = 0;

  constructor(point: Digest = EMPTY_DIGEST) {
    this.set(point);
  }

  set({ items, a, b }: Digest): void {
    this.items = items;
    this.a = a;
    this.b = b;
  }

  add(cursor: number, checksum: number): void {
    this.items += 1;
    this.a = nextA(this.a, checksum);
    this.b = nextB(this.b, cursor, checksum);
  }

  /** Returns an immutable copy. */
  point(): Digest {
    return { items: this.items, a: this.a, b: this.b };
  }
}

/** Items in column form. Their cursors are relative to `cursor_base`. */
export interface DigestColumns {
  readonly cursor_base: number;
  readonly cursors: ArrayLike<number>;
  readonly checksums: ArrayLike<number>;
}

/** Returns `before` extended by the items. Equivalent to `RunningDigest.add` in a loop, but takes 60 % of the time. */
export function extendDigest(before: Digest, { cursor_base, cursors, checksums }: DigestColumns): Digest {
  let a = before.a | 0;
  let b = before.b | 0;
  const base = cursor_base | 0;
  const { length } = cursors;
  for (let at = 0; at < length; at += 1) {
    const checksum = (checksums[at] ?? 0) | 0;
    a = nextA(a, checksum);
    b = nextB(b, base + ((cursors[at] ?? 0) | 0), checksum);
  }
  return { items: before.items + length, a, b };
}

function nextA(a: number, checksum: number): number {
  return (Math.imul(a, MULTIPLIER_A) + checksum) | 0;
}

function nextB(b: number, cursor: number, checksum: number): number {
  // Only the low 32 bits of the cursor enter the digest.
  const both = checksum ^ Math.imul(cursor | 0, CURSOR_MULTIPLIER);
  return (Math.imul(b, MULTIPLIER_B) + Math.imul(both, MULTIPLIER_A)) | 0;
}

/** Formats a digest as 16 hexadecimal digits. */
export function formatDigest({ a, b }: Digest): string {
  return [a, b].map((half) => (half >>> 0).toString(16).padStart(8, '0')).join('');
}
