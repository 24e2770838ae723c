/**
 * A lane is the messages of one tenant and one priority. The replicated state names a lane by a number that holds both:
 * the tenant's 48-bit hash times 16, plus the priority XOR the default priority. Messages that use neither are in lane 0.
 */
import { DEFAULT_PRIORITY } from '../../../protocol/queues/limits.js';
import { keyHash } from '../digests.js';

const PRIORITY_CODES = 16;
const TENANT_HASHES = 2 ** 48;

/** The hash that represents a tenant, seeded with the queue's nonce. It is 0 only for the messages without a tenant. */
export function tenantHash(tenant: string, nonce: number): number {
  return tenant === '' ? 0 : keyHash(tenant, nonce) % TENANT_HASHES || 1;
}

/** The hash of a key within its tenant. One key under two tenants is two keys. */
export function scopedKeyHash(key: string, tenant: string, nonce: number): number {
  return keyHash(key, tenant === '' ? nonce : keyHash(tenant, nonce));
}

/** The hashes that a key may have within the tenant of this hash, which lacks the five highest bits of their seed. */
export function possibleKeyHashes(key: string, tenant_hash: number): number[] {
  return Array.from({ length: 32 }, (_, high) => keyHash(key, high * TENANT_HASHES + tenant_hash));
}

/** The number of the lane of a tenant's hash and a priority. */
export function laneOf(tenant_hash: number, priority: number): number {
  return tenant_hash * PRIORITY_CODES + (priority ^ DEFAULT_PRIORITY);
}

/** The hash of the tenant of a lane. */
export function tenantOf(lane: number): number {
  return Math.floor(lane / PRIORITY_CODES);
}

/** The priority of a lane. */
export function priorityOf(lane: number): number {
  return (lane - tenantOf(lane) * PRIORITY_CODES) ^ DEFAULT_PRIORITY;
}
