/** The hashes that represent keys, `dedup_id`s and request ids in the replicated state. The master computes them. */
import { hash } from 'node:crypto';

/** Size of the digest of a `dedup_id` or a request id. */
export const DIGEST_BYTES = 16;

/** Stands for a `dedup_id` that is absent. */
export const NO_DIGEST: Uint8Array = new Uint8Array(0);

/** The digest of a text. A collision could lose a message, so this is a cryptographic hash. */
export function digestOf(text: string): Uint8Array {
  // A result of the type `buffer` gets memory of its own, which takes longer than the hash.
  return Buffer.from(hash('sha256', text, 'binary').slice(0, DIGEST_BYTES), 'latin1');
}

/** Converts a digest to a map key with one character per byte. No digest gives the empty string. */
export function digestText(digest: Uint8Array): string {
  return digest.length === 0 ? '' : Buffer.from(digest.buffer, digest.byteOffset, digest.length).toString('latin1');
}

/**
 * A 53-bit hash of an ordering key, seeded with the queue's nonce. It is 0 only for the empty key. Two keys that
 * collide are delivered as if they were one key, which is slower but keeps the order of each.
 */
export function keyHash(key: string, nonce: number): number {
  if (key === '') return 0;
  let low = nonce | 0;
  let high = (nonce / 2 ** 32) ^ key.length;
  for (let at = 0; at < key.length; at += 1) {
    low = mix(low ^ key.charCodeAt(at));
    high = mix(high + low);
  }
  return (high >>> 11) * 2 ** 32 + (mix(low + high) >>> 0) || 1;
}

/** A 31-bit hash of a kind, which is 0 only for no kind. Two kinds that collide pass each other's filters. */
export function kindHash(kind: string, nonce: number): number {
  return kind === '' ? 0 : keyHash(kind, nonce) & 0x7fff_ffff || 1;
}

/** A 53-bit hash of what the mode `once` compares: the fingerprint of a body, and the hashes of the key and the kind. */
export function contentHash(fingerprint: number, key_hash: number, kind_hash: number): number {
  const low = fingerprint ^ mix(key_hash ^ mix(kind_hash));
  const high = (fingerprint / 2 ** 32) ^ (key_hash / 2 ** 32);
  return high * 2 ** 32 + (low >>> 0) || 1;
}

/** A bijection of 32-bit integers in which every input bit affects every output bit. */
export function mix(value: number): number {
  let mixed = Math.imul(value ^ (value >>> 16), 0x85eb_ca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2_ae35);
  return mixed ^ (mixed >>> 16);
}
