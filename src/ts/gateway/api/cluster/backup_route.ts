/** The route that streams a backup. */
import { createBackup } from '../../../backup/create.js';
import { errorMessage, PhxError } from '../../../errors.js';
import { RATE_DEFAULT_BYTES_PER_S, RATE_MIN_BYTES_PER_S } from '../../../protocol/backup.js';
import { RpcClient } from '../../../rpc/client/client.js';
import { readStores } from '../../../store_client/operator/cluster_map.js';
import type { Topology } from '../../../store_client/queues/connection/connection.js';
import { ApiError } from '../problem.js';
import { route } from '../route.js';
import { Type } from '../schema.js';
import { LIST_TIMEOUT_MS } from './cluster_lists.js';

const CONTENT_TYPE = 'application/octet-stream';

/** A backup holds every message and the digests of all keys, so it needs `admin` on all queues. */
export const BACKUP_ROUTE = route({
  method: 'POST',
  url: '/v1/backup',
  name: 'createBackup',
  summary: 'Stream a backup of all stores',
  access: { right: 'admin', on_queue: false },
  body: Type.Object({
    bytes_per_s: Type.Optional(
      Type.Integer({
        minimum: RATE_MIN_BYTES_PER_S,
        maximum: Number.MAX_SAFE_INTEGER,
        description: `The rate limit. The default is ${RATE_DEFAULT_BYTES_PER_S}.`,
      }),
    ),
  }),
  replies: { 200: Type.String({ format: 'binary' }) },
  reply_type: CONTENT_TYPE,
  async handle({ client, topology, peer_tls, body, exchange }) {
    const began_with = topology();
    const { topic_id, stores } = began_with;
    if (stores.length === 0) throw new ApiError('unavailable', 'the gateway knows no store yet');
    const sets = stores.map(({ store_id, addrs }) => ({ service: 'store', topic_id, id: store_id, addrs }) as const);
    const { bytes_per_s = RATE_DEFAULT_BYTES_PER_S } = body;
    const { signal } = exchange;
    // A partition that switches between the cuts could be in neither store's part of the backup.
    const can_move = began_with.catalog_store !== undefined && stores.length > 1;
    const checkSwitches = can_move ? await client.moves.pauseSwitches({ signal }) : undefined;
    const rpc = new RpcClient({ tls: peer_tls });
    const checkSets = (): Promise<void> => checkStores(rpc, began_with, topology).then(checkSwitches);
    try {
      const now_ms = client.now_ms();
      await exchange.replyInParts(CONTENT_TYPE, createBackup({ sets, rpc, bytes_per_s, checkSets, signal, now_ms }));
    } catch (error) {
      if (signal.aborted) throw new ApiError('unavailable', 'the backup was interrupted');
      throw error instanceof PhxError ? new ApiError('unavailable', errorMessage(error)) : error;
    } finally {
      await rpc.close();
    }
  },
});

/** The catalog in the backup must not list an active store that the backup lacks. */
async function checkStores(rpc: RpcClient, { stores, catalog_store }: Topology, now: () => Topology): Promise<void> {
  if (catalog_store === undefined) return;
  // A node of release 0.2.0 lacks the method, but also has no other store.
  const current = await readStores(rpc, stores[0]?.addrs ?? [], LIST_TIMEOUT_MS);
  const active = current?.store_list.stores.flatMap(({ id, state }) => (state === 'active' ? id : []));
  const idsOf = (listed: Topology['stores']): number[] => listed.map(({ store_id }) => store_id);
  if (String(active ?? idsOf(now().stores)) === String(idsOf(stores))) return;
  throw new PhxError('NO_MASTER', 'a store was added or removed while the backup began', { retryable: true });
}
