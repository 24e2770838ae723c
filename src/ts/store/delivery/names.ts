/** Turns the names of steps and signals into the hashes by which the replicas know them. */
import { checkKey } from '../../protocol/queues/limits.js';
import { UNDO_PREFIX } from '../../protocol/queues/workflows.js';
import { digestOf } from '../queue/digests.js';

const CACHED_NAMES_MAX = 1_000;
const step_hashes = new Map<string, number>();

/** A 53-bit hash. Two names in a journal of the largest size collide with a probability of 1 in 180 million. */
export function hashOf(text: string): number {
  return Number(Buffer.from(digestOf(text)).readBigUInt64BE() >> 11n);
}

/** The hash by which a journal recognises the id of a signal, or 0 if it has none. */
export function signalIdHash(name: string, signal_id: string): number {
  return signal_id === '' ? 0 : hashOf(JSON.stringify([name, signal_id]));
}

/** Converts a name's hash to the first 13 hex digits of its SHA-256, which a client can compute. */
export function hashText(name_hash: number): string {
  return Math.floor(name_hash / 2)
    .toString(16)
    .padStart(13, '0');
}

/** Like `hashOf`, for the checked name of a step. Most messages repeat the same few names. */
export function hashOfStep(name: string): number {
  const known = step_hashes.get(name);
  if (known !== undefined) return known;
  if (step_hashes.size === CACHED_NAMES_MAX) step_hashes.clear();
  const hash = hashOf(name);
  step_hashes.set(name, hash);
  return hash;
}

/** If a name is that of an undo, returns the hash of the step that it undoes, and otherwise 0. */
export function undoneHashOf(name: string): number {
  return name.startsWith(UNDO_PREFIX) ? hashOfStep(name.slice(UNDO_PREFIX.length)) : 0;
}

/** The hash of a name in an optional field of a request, or 0 without one. Throws QueueError if the name is invalid. */
export function optionalHash(field: string, name: string): number {
  if (name === '') return 0;
  checkKey(field, name);
  return hashOf(name);
}
