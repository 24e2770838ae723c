/**
 * Checks that reconciliation, which compares digests of the appended and the delivered items, detects real faults. Each
 * test runs three replicas in this process, with real sockets and files. It injects a fault below the layer that
 * computes the digests, and expects a prompt report with its location.
 */

import test from 'ava';
import { StoreStateMachine } from '../../../../../src/ts/store/host/state/state_machine.js';
import { QueueIndex } from '../../../../../src/ts/store/numbered/queue/queue_index.js';
import type { ReadWindow } from '../../../../../src/ts/store/numbered/queue/read_window.js';
import { like } from '../../../../support/like.js';
import { NO_CURSOR } from '../../../requests.js';
import { acknowledged, consume, ITEMS, inject, QUEUE, reported, setUp, tool } from '../planted_faults_setup.js';

test.serial('the digests survive a crash of all replicas and a failover', async (t) => {
  const setup = await setUp(t);
  const { cluster, caller, reports } = setup;
  await caller.add(QUEUE, ITEMS);
  t.is(await consume(caller), ITEMS.length);
  await acknowledged(setup, ITEMS.length);
  await cluster.haltAll();
  await cluster.startAll();
  await caller.add(QUEUE, ITEMS);
  await cluster.store(0).close();
  await cluster.startOne(0);
  await cluster.until('all are ready', () => [0, 1, 2].every((i) => cluster.store(i).ready().ok));
  t.is(await consume(caller), ITEMS.length);
  await acknowledged(setup, 2 * ITEMS.length);
  for (const report of await reports()) {
    like(t, report, { clean: true, unaccounted: 0 });
    t.is(report.queue?.consumer_groups[0]?.digest, report.queue?.digest);
  }
});

test.serial('an item that a Get skips is reported once it is acknowledged', async (t) => {
  const setup = await setUp(t);
  await setup.caller.add(QUEUE, ITEMS);
  inject(t, QueueIndex.prototype, 'readInto', (_self, original, args: [ReadWindow, ...unknown[]]) => {
    original(...args);
    const [window] = args;
    const at = window.cursors.subarray(0, window.length).indexOf(3);
    if (at === -1) return;
    for (const column of [window.cursors, window.instances, window.offsets, window.lengths]) {
      column.copyWithin(at, at + 1);
    }
    window.cutAt(window.length - 1);
  });
  const began_ms = performance.now();
  t.is(await consume(setup.caller), ITEMS.length - 1);
  const finding = await reported(t, setup, ['delivery'], began_ms);
  like(t, finding, { queue_id: QUEUE, consumer_group: 1, from_cursor: 0, through_cursor: ITEMS.length });
  await setup.cluster.until('all replicas know that a master found a mismatch', async () => {
    return (await setup.reports()).every(({ mismatches, clean }) => mismatches === 1 && !clean);
  });
  // The mismatch is counted once, and the delivery digest restarts, so later items match again.
  await setup.caller.add(QUEUE, ITEMS);
  t.is(await consume(setup.caller), ITEMS.length);
  await acknowledged(setup, 2 * ITEMS.length);
  for (const { mismatches } of await setup.reports()) t.is(mismatches, 1);
  // The mismatch count survives a restart. With `known`, an operator dismisses the mismatches already investigated.
  await setup.cluster.haltAll();
  await setup.cluster.startAll();
  t.is((await tool(setup)).code, 1);
  t.is((await tool(setup, 1)).code, 0);
});

test.serial('an instance that one replica applies twice is reported', async (t) => {
  const setup = await setUp(t);
  await setup.caller.add(QUEUE, ITEMS);
  let chosen: StoreStateMachine | null = null;
  let again = true;
  inject(t, StoreStateMachine.prototype, 'apply', (self, original, args: unknown[]) => {
    chosen ??= self;
    const results: unknown = original(...args);
    // An AUDIT may be applied first. Skip it: it has no result and appends nothing, even when applied twice.
    const adds = Array.isArray(results) && results.some((result: unknown) => result !== null);
    if (self === chosen && again && adds) {
      again = false;
      original(...args);
    }
    return results;
  });
  const began_ms = performance.now();
  await setup.caller.add(QUEUE, ITEMS);
  const finding = await reported(t, setup, ['divergence'], began_ms);
  like(t, finding, { queue_id: QUEUE, consumer_group: null });
});

test.serial('a consumer that accounts for fewer items than it got is reported', async (t) => {
  const setup = await setUp(t);
  await setup.caller.add(QUEUE, ITEMS);
  const { prev_cursor_id, next_cursor_id } = await setup.caller.get(QUEUE, NO_CURSOR, NO_CURSOR);
  const began_ms = performance.now();
  const handled_report = { from_cursor_id: prev_cursor_id, handled: 3, retried: 1, dead_lettered: 0, dropped: 0 };
  await setup.caller.get(QUEUE, next_cursor_id, next_cursor_id, { handled_report });
  const finding = await reported(t, setup, ['handling'], began_ms);
  like(t, finding, { queue_id: QUEUE, consumer_group: 1, through_cursor: ITEMS.length });
});
