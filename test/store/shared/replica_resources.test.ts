import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { ReplicaResources } from '../../../src/ts/store/shared/replica_resources.js';
import type { StoreTarget } from '../../../src/ts/store_client/operator/status.js';

const MIB = 1024 * 1024;
const limits = (state_bytes_max: number, heap_bytes_max: number) => ({ state_bytes_max, heap_bytes_max });

/** The peers that serve these status pages. A null page belongs to a replica that is down. */
function peers(...pages: (object | null)[]): StoreTarget {
  const client: StoreTarget['client'] = {
    async call({ port }) {
      if (pages[port] === null) throw new PhxError('RPC_CONNECT', 'connection refused');
      return { result: 0, body: encode('StatusResponse', { json: JSON.stringify(pages[port]) }) };
    },
  };
  const addresses = pages.map((_, port) => ({ ip: '127.0.0.1', port, paxos_port: port }));
  return { client, ids: { topic_id: 1, store_id: 1 }, addresses };
}

test('the smallest limits count, also those of a replica that is down, until it is removed', async (t) => {
  const resources = new ReplicaResources(limits(900, 500));
  await resources.poll(peers({}, { memory: limits(300, 700) }));
  t.deepEqual(resources.limits, limits(300, 500));
  await resources.poll(peers({}, null));
  t.deepEqual(resources.limits, limits(300, 500));
  await resources.poll(peers({}, { memory: limits(2_000, 400) }));
  t.deepEqual(resources.limits, limits(900, 400));
  await resources.poll(peers({ log: 'malformed' }));
  t.deepEqual(resources.limits, limits(900, 500));
});

test('the nearly full disk of a peer counts if a shorter log could relieve it', async (t) => {
  const resources = new ReplicaResources(limits(1, 1));
  const isShortWith = async (free_mib: number, log_mib: number): Promise<boolean> => {
    const disk = { free_bytes: free_mib * MIB, total_bytes: 10_000 * MIB };
    await resources.poll(peers(null, { disk, log: { disk_bytes: log_mib * MIB } }));
    return resources.is_disk_short;
  };
  t.true(await isShortWith(400, 300));
  t.false(await isShortWith(600, 300));
  t.false(await isShortWith(100, 300));
});

test('a move may take a part of the least free disk space among the replicas that answer', async (t) => {
  const others = peers(null, { disk: { free_bytes: 500, total_bytes: MIB } });
  const spareWith = (free_bytes: number) => new ReplicaResources(limits(1, 1)).spareDiskBytes(others, { free_bytes });
  t.deepEqual([await spareWith(100), await spareWith(900)], [80, 400]);
});
