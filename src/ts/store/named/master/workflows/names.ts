/** Turns the names of steps and signals into the hashes by which the replicas know them. */
import type { LeveledFeature } from '../../../../common/queue_api/feature_levels.js';
import type { QueueTarget } from '../../../../protocol/messages.js';
import { checkKey } from '../../../../protocol/queues/limits.js';
import type { QueueContext } from '../../context.js';
import { digestOf } from '../../replicated/leases/digests.js';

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

/** The hash of a name in an optional field of a request, or 0 without one. Throws QueueError if the store lacks the field. */
export function optionalHash(
  context: QueueContext,
  target: QueueTarget,
  field: string,
  name: string,
  feature: LeveledFeature = 'workflow_control',
): number {
  if (name === '') return 0;
  checkKey(field, name);
  context.checkFeature(context.paxosGroupOf(target), { feature, subject: field });
  return hashOf(name);
}
