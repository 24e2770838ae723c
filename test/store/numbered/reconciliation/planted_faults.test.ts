/**
 * Checks that reconciliation, which compares digests of the appended and the delivered items, detects real faults. Each
 * test runs three replicas in this process, with real sockets and files. It injects a fault below the layer that
 * computes the digests, and expects a prompt report with its location.
 */
import test from 'ava';
import { PaxosNode } from '../../../../src/ts/paxos/node.js';
import { QueueIndex } from '../../../../src/ts/store/numbered/queue/queue_index.js';
import { like } from '../../../support/like.js';
import { acknowledged, consume, ITEMS, inject, QUEUE, reported, setUp, tool } from './planted_faults_setup.js';

test.serial('without a fault, the append and delivery digests match on all replicas', async (t) => {
  const setup = await setUp(t);
  const { cluster, caller, reports } = setup;
  for (let i = 0; i < 20; i += 1) await caller.add(QUEUE, ITEMS);
  t.is(await consume(caller), 100);
  await acknowledged(setup, 100);
  await cluster.until('all replicas compared', async () => (await reports()).every(({ compared }) => compared > 0));
  for (const report of await reports()) {
    like(t, report, { clean: true, mismatches: 0, unaccounted: 0, findings: [] });
    const [group] = report.queue?.consumer_groups ?? [];
    t.is(report.queue?.items, 100);
    t.is(group?.digest, report.queue?.digest);
    // `tallies` are the consumer group's counters. `passed_over` counts the items that were filtered out, not
    // delivered.
    like(t, group?.tallies, { delivered: 100, passed_over: 0 });
  }
  const { code, lines } = await tool(setup);
  t.deepEqual([code, lines.at(-1)], [0, 'clean']);
  await cluster.store(2).halt();
  const partly = await tool(setup);
  t.deepEqual([partly.code, partly.lines.at(-1)], [3, 'not every replica answered']);
});

test.serial('an entry that one replica lost from its index is reported', async (t) => {
  const setup = await setUp(t);
  await setup.caller.add(QUEUE, ITEMS);
  let chosen: QueueIndex | null = null;
  inject(t, QueueIndex.prototype, 'append', (self, original, args: [number, ...unknown[]]) => {
    chosen ??= self;
    if (self !== chosen || args[0] !== ITEMS.length + 2) original(...args);
  });
  const began_ms = performance.now();
  await setup.caller.add(QUEUE, ITEMS);
  const finding = await reported(t, setup, ['index'], began_ms);
  like(t, finding, { queue_id: QUEUE, consumer_group: null, through_cursor: 2 * ITEMS.length });
});

test.serial('a byte that flips between the log and the reply is reported', async (t) => {
  const setup = await setUp(t);
  const cursor = await setup.caller.add(QUEUE, ['x'.repeat(1_000)]);
  inject(t, PaxosNode.prototype, 'value', (_self, original, args: unknown[]) => {
    const value: unknown = original(...args);
    if (!(value instanceof Uint8Array)) return value;
    const flipped = new Uint8Array(value);
    const at = flipped.length - 400;
    flipped[at] = (flipped[at] ?? 0) ^ 1;
    return flipped;
  });
  const began_ms = performance.now();
  t.is(await consume(setup.caller), 1);
  const finding = await reported(t, setup, ['delivery'], began_ms);
  like(t, finding, { queue_id: QUEUE, consumer_group: 1, through_cursor: Number(cursor) });
});
