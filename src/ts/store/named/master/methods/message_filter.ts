import type { ListMessagesRequest } from '../../../../protocol/messages.js';
import { scopedKeyHash, tenantHash, tenantOf } from '../../replicated/leases/lanes/lane.js';
import type { MessageRef } from '../../replicated/leases/message_ref.js';
import type { Partition } from '../../replicated/leases/partition.js';

/** Returns the test of whether a message has the key and the tenant of a listing. An empty one selects all. */
export function messageFilter(
  { queue: { nonce } }: Partition,
  { key, tenant }: Pick<ListMessagesRequest, 'key' | 'tenant'>,
): (ref: MessageRef) => boolean {
  const [key_hash, tenant_hash] = [scopedKeyHash(key, tenant, nonce), tenantHash(tenant, nonce)];
  return (ref) => (key === '' || ref.key_hash === key_hash) && (tenant === '' || tenantOf(ref.lane) === tenant_hash);
}
