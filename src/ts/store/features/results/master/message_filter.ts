import type { ListMessagesRequest } from '../../../../protocol/messages.js';
import { possibleKeyHashes, scopedKeyHash, tenantHash, tenantOf } from '../../../queue/lanes/lane.js';
import type { Partition } from '../../../queue/partition.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';

/** Returns the test of whether a message has the key and the tenant of a listing. An empty one selects all. */
export function messageFilter(
  { queue: { nonce } }: Partition,
  { key, tenant }: Pick<ListMessagesRequest, 'key' | 'tenant'>,
): (ref: MessageRef) => boolean {
  const [key_hash, tenant_hash] = [scopedKeyHash(key, tenant, nonce), tenantHash(tenant, nonce)];
  return (ref) => (key === '' || ref.key_hash === key_hash) && (tenant === '' || tenantOf(ref.lane) === tenant_hash);
}

/** Returns the test of whether a message has a tenant, and this key within it. */
export function anyTenantFilter(key: string): (ref: MessageRef) => boolean {
  const by_tenant = new Map<number, number[]>();
  return ({ key_hash, lane }) => {
    const tenant_hash = tenantOf(lane);
    if (tenant_hash === 0 || key_hash === 0) return false;
    const hashes = by_tenant.get(tenant_hash) ?? possibleKeyHashes(key, tenant_hash);
    by_tenant.set(tenant_hash, hashes);
    return hashes.includes(key_hash);
  };
}
