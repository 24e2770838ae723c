/**
 * Repairs damage in the log files of two of three replicas at once. The tests are serial because they wait for many
 * disk syncs.
 */
import test, { type ExecutionContext } from 'ava';
import { NODE_GROUP } from '../../../src/ts/paxos/bootstrap/node_records.js';
import { SLOT_CHECKPOINT, shadowGroupOf } from '../../../src/ts/paxos/checkpoint/format.js';
import { RecordKind } from '../../../src/ts/wal/engine.js';
import { RECORD_HEADER_BYTES } from '../../../src/ts/wal/format/format.js';
import { walTool } from '../../cli/wal_tool/fixture.js';
import { type EngineName, engines } from '../../wal/fixture.js';
import { flip, overwrite } from '../bit_rot.js';
import { Caller, fillAndConsume, firstRetained } from '../caller.js';
import {
  assertServes,
  find,
  isEntry,
  isLarge,
  LARGE_ITEM,
  metric,
  ONE_BIT,
  type RecordFilter,
  start,
} from '../repair_setup.js';
import type { StoreCluster } from '../store_fixture.js';

const DAMAGED_REPLICAS = [0, 1];
const isChunk: RecordFilter = ({ group }) => group === shadowGroupOf(0);

function isState(of_group: number, slot: number): RecordFilter {
  return ({ kind, group, instance }) => kind === RecordKind.state && group === of_group && instance === slot;
}

async function withCheckpoint(t: ExecutionContext, engine: EngineName): Promise<StoreCluster> {
  const cluster = await start(t, engine, 3, { store_make_cp_interval_s: 1, store_paxos_hold_log_count: 0 });
  await fillAndConsume(new Caller(t, cluster));
  for (const replica of DAMAGED_REPLICAS)
    await cluster.until('the replica has a checkpoint', async () => (await firstRetained(cluster, replica)) > 1);
  return cluster;
}

for (const engine of engines) {
  test.serial(`${engine}: a flipped bit in each kind of record of two stopped stores loses nothing`, async (t) => {
    const cluster = await withCheckpoint(t, engine);
    const kinds = [
      isEntry,
      isChunk,
      isState(0, 0),
      isState(0, 1),
      isState(0, SLOT_CHECKPOINT),
      isState(NODE_GROUP, 0),
      isState(NODE_GROUP, 1),
    ];
    for (const in_header of [true, false]) {
      await cluster.close();
      for (const replica of DAMAGED_REPLICAS) {
        const records = await Promise.all(kinds.map((matches) => find(cluster, replica, matches)));
        for (const [index, { path, at }] of records.entries()) {
          await flip(path, in_header ? at - RECORD_HEADER_BYTES + 6 * index + replica : at + replica, ONE_BIT);
        }
      }
      await cluster.startAll();
      for (const replica of DAMAGED_REPLICAS)
        t.is(await metric(cluster, replica, 'phxqueue_log_repairs_total{source="checksum"}'), kinds.length);
      await assertServes(t, cluster, ['kept']);
    }
  });

  test.serial(
    `${engine}: two running stores repair erased sectors from the third replica and from memory`,
    async (t) => {
      const cluster = await withCheckpoint(t, engine);
      const caller = new Caller(t, cluster);
      const texts = Array.from({ length: 30 }, (_, index) => `item ${index}`);
      for (const text of texts) await caller.add(0, [text]);
      // After a restart, the log's marks file lists all of these records as durably written, and no value is cached.
      await cluster.close();
      await cluster.startAll();
      for (const replica of DAMAGED_REPLICAS) {
        const applied = await metric(cluster, replica, 'phxqueue_paxos_applied_instance{group="0"}');
        const item = await find(cluster, replica, (record) => isEntry(record) && record.instance === applied - 15);
        const chunk = await find(cluster, replica, isChunk);
        await overwrite(item.path, item.at - (item.at % 512), Buffer.alloc(512));
        await overwrite(chunk.path, chunk.at - RECORD_HEADER_BYTES, Buffer.alloc(64));
      }
      for (const replica of DAMAGED_REPLICAS) {
        await cluster.until('a scrub pass has finished and no damage remains', async () => {
          const passes = await metric(cluster, replica, 'phxqueue_log_scrub_passes_total');
          return passes > 0 && (await metric(cluster, replica, 'phxqueue_log_unrepaired_damage')) === 0;
        });
        t.true((await metric(cluster, replica, 'phxqueue_log_repairs_total{source="peer"}')) > 0);
        t.regex(
          cluster.lines.join('\n'),
          new RegExp(`${replica} WARN log repair: replaced the damaged checkpoint group=0`),
        );
      }
      await cluster.haltAll();
      for (const replica of DAMAGED_REPLICAS) t.is((await walTool('verify', cluster.dataFolder(replica))).status, 0);
      await cluster.startAll();
      await assertServes(t, cluster, ['kept', ...texts]);
    },
  );
}

test.serial(
  'a large damaged entry is fetched if known to be chosen, and otherwise corrected by checksum',
  async (t) => {
    const cluster = await start(t, 'portable');
    const caller = new Caller(t, cluster);
    const texts = [LARGE_ITEM, 'small', `${LARGE_ITEM}last`];
    for (const text of texts) await caller.add(0, [text]);
    await cluster.close();
    for (const replica of DAMAGED_REPLICAS) {
      const last = await find(cluster, replica, isLarge);
      const first = await find(
        cluster,
        replica,
        (record) => isLarge(record) && record.offset + RECORD_HEADER_BYTES < last.at,
      );
      for (const { path, at } of [first, last]) await flip(path, at + 5_000, ONE_BIT);
    }
    await cluster.startAll();
    for (const replica of DAMAGED_REPLICAS)
      t.regex(cluster.lines.join('\n'), new RegExp(`${replica} INFO .*fetching damaged entries`));
    await assertServes(t, cluster, texts);
  },
);

test.serial(
  'a large entry with a flipped bit in all three logs is corrected once no peer has supplied it',
  async (t) => {
    const cluster = await start(t, 'portable');
    const caller = new Caller(t, cluster);
    const texts = [LARGE_ITEM, 'a', 'b', 'c'];
    for (const text of texts) await caller.add(0, [text]);
    await cluster.close();
    for (const replica of [0, 1, 2]) {
      const { path, at } = await find(cluster, replica, isLarge);
      await flip(path, at + replica, ONE_BIT);
    }
    await cluster.startAll();
    await assertServes(t, cluster, texts);
  },
);
