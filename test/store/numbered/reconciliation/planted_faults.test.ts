/**
 * Checks that reconciliation, which compares digests of the appended and the delivered items, detects real faults. Each
 * test runs three replicas in this process, with real sockets and files. It injects a fault below the layer that
 * computes the digests, and expects a prompt report with its location.
 */
import test, { type ExecutionContext } from 'ava';
import { reconcile } from '../../../../src/ts/cli/store_tool/reconcile.js';
import { PaxosNode } from '../../../../src/ts/paxos/node.js';
import { decode, encode } from '../../../../src/ts/protocol/messages.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { QueueIndex } from '../../../../src/ts/store/numbered/queue/queue_index.js';
import type { ReadWindow } from '../../../../src/ts/store/numbered/queue/read_window.js';
import type { ReconciliationReport } from '../../../../src/ts/store/numbered/reconciliation/report.js';
import { StoreStateMachine } from '../../../../src/ts/store/state/state_machine.js';
import { NO_LEADER_BALANCING } from '../../../cluster/fixture.js';
import { fullTest } from '../../../support/tiers.js';
import { Caller } from '../../caller.js';
import { NO_CURSOR } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

/** The documentation promises a report within 5 s. This longer limit allows for elections and a busy machine. */
const REPORTED_WITHIN_MS = 30_000;
const QUEUE = 3;
const ITEMS = ['a', 'b', 'c', 'd', 'e'];
/** Avoids master changes, because a new master would not know the latest deliveries and acknowledgements. */
const STABLE_MASTERS = { store_paxos_master_lease: 3_000, ...NO_LEADER_BALANCING };

interface Setup {
  readonly cluster: StoreCluster;
  readonly caller: Caller;
  readonly reports: () => Promise<ReconciliationReport[]>;
}

/** Runs the `reconcile` command and returns its exit code and output. */
async function tool({ cluster }: Setup, known = 0): Promise<{ code: number; lines: string[] }> {
  const client = new RpcClient();
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  const code = await reconcile({ client, addresses: cluster.addresses, queue_id: QUEUE, known, print });
  await client.close();
  return { code, lines };
}

async function setUp(t: ExecutionContext): Promise<Setup> {
  const cluster = await StoreCluster.start(t, { replicas: 3, topic: STABLE_MASTERS });
  const client = new RpcClient();
  t.teardown(() => client.close());
  const reports = async (): Promise<ReconciliationReport[]> => {
    const request = encode('StringValue', { value: String(QUEUE) });
    const answers = cluster.addresses.map((address) => client.call(address, 'store', 'Reconcile', request));
    return (await Promise.all(answers)).map(({ body }) => JSON.parse(decode('StringValue', body).value));
  };
  await cluster.until('the digests have begun', async () =>
    (await reports()).every(({ not_begun }) => not_begun === 0),
  );
  return { cluster, caller: new Caller(t, cluster), reports };
}

/** Fetches and acknowledges all items of the queue, and returns their number. */
async function consume(caller: Caller): Promise<number> {
  let { items, next_cursor_id } = await caller.get(QUEUE, NO_CURSOR, NO_CURSOR);
  let consumed = items.length;
  do {
    ({ items, next_cursor_id } = await caller.get(QUEUE, next_cursor_id, next_cursor_id));
    consumed += items.length;
  } while (items.length > 0);
  return consumed;
}

/**
 * Waits until all replicas have `items` acknowledged items. Keeps consuming, since a failover can lose an
 * acknowledgement.
 */
async function acknowledged({ cluster, caller, reports }: Setup, items: number): Promise<void> {
  await cluster.until('the acknowledgement is everywhere', async () => {
    await consume(caller);
    return (await reports()).every(({ queue }) => queue?.consumer_groups[0]?.items === items);
  });
}

/** Replaces a method until the test ends. `fault` receives the object, the original method and the arguments. */
function inject<Owner extends object, Args extends unknown[], Result>(
  t: ExecutionContext,
  owner: Owner,
  name: string,
  fault: (self: Owner, original: (...args: Args) => Result, args: Args) => Result,
): void {
  const original = Object.getOwnPropertyDescriptor(owner, name);
  if (original === undefined) throw new Error(`there is no ${name}`);
  Object.defineProperty(owner, name, {
    ...original,
    value(this: Owner, ...args: Args): Result {
      return fault(this, original.value.bind(this), args);
    },
  });
  t.teardown(() => Object.defineProperty(owner, name, original));
}

/** Waits for a finding of one of these kinds on any replica, and checks that the log, metrics and CLI show it too. */
async function reported(
  t: ExecutionContext,
  setup: Setup,
  kinds: readonly string[],
  began_ms: number,
): Promise<ReconciliationReport['findings'][number]> {
  const { cluster, reports } = setup;
  let finding: ReconciliationReport['findings'][number] | undefined;
  await cluster.until('the fault is reported', async () => {
    const found = (await reports()).flatMap(({ findings }) => findings);
    finding = found.find(({ kind }) => kinds.includes(kind));
    return finding !== undefined;
  });
  t.true(performance.now() - began_ms < REPORTED_WITHIN_MS, 'the fault is reported in time');
  t.true(
    cluster.lines.some((line) => line.includes(' ERROR RECONCILIATION: ')),
    'an error is logged',
  );
  const pages = await Promise.all(
    cluster.addresses.map(async (_, i) => {
      const page = await fetch(`http://127.0.0.1:${cluster.store(i).admin_port}/metrics`);
      return page.text();
    }),
  );
  const counted = pages.join('\n').match(/^phxqueue_store_reconciliation_findings_total\{kind="\w+"\} [1-9]/gm);
  t.truthy(counted, 'a metric counts the finding');
  if (finding === undefined) throw new Error('unreachable');
  const { code, lines } = await tool(setup);
  t.is(code, 1);
  t.true(
    lines.some((line) => line.includes(finding?.text ?? '?')),
    lines.join('\n'),
  );
  return finding;
}

test.serial('without a fault, the append and delivery digests match on all replicas', async (t) => {
  const setup = await setUp(t);
  const { cluster, caller, reports } = setup;
  for (let i = 0; i < 20; i += 1) await caller.add(QUEUE, ITEMS);
  t.is(await consume(caller), 100);
  await acknowledged(setup, 100);
  await cluster.until('all replicas compared', async () => (await reports()).every(({ compared }) => compared > 0));
  for (const report of await reports()) {
    t.like(report, { clean: true, mismatches: 0, unaccounted: 0, findings: [] });
    const [group] = report.queue?.consumer_groups ?? [];
    t.is(report.queue?.items, 100);
    t.is(group?.digest, report.queue?.digest);
    // `tallies` are the consumer group's counters. `passed_over` counts the items that were filtered out, not
    // delivered.
    t.like(group?.tallies, { delivered: 100, passed_over: 0 });
  }
  const { code, lines } = await tool(setup);
  t.deepEqual([code, lines.at(-1)], [0, 'clean']);
  await cluster.store(2).halt();
  const partly = await tool(setup);
  t.deepEqual([partly.code, partly.lines.at(-1)], [3, 'not every replica answered']);
});

fullTest('the digests survive a crash of all replicas and a failover', async (t) => {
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
    t.like(report, { clean: true, unaccounted: 0 });
    t.is(report.queue?.consumer_groups[0]?.digest, report.queue?.digest);
  }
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
  t.like(finding, { queue_id: QUEUE, consumer_group: null, through_cursor: 2 * ITEMS.length });
});

fullTest('an item that a Get skips is reported once it is acknowledged', async (t) => {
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
  t.like(finding, { queue_id: QUEUE, consumer_group: 1, from_cursor: 0, through_cursor: ITEMS.length });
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

fullTest('an instance that one replica applies twice is reported', async (t) => {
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
  t.like(finding, { queue_id: QUEUE, consumer_group: null });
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
  t.like(finding, { queue_id: QUEUE, consumer_group: 1, through_cursor: Number(cursor) });
});

fullTest('a consumer that accounts for fewer items than it got is reported', async (t) => {
  const setup = await setUp(t);
  await setup.caller.add(QUEUE, ITEMS);
  const { prev_cursor_id, next_cursor_id } = await setup.caller.get(QUEUE, NO_CURSOR, NO_CURSOR);
  const began_ms = performance.now();
  const handled_report = { from_cursor_id: prev_cursor_id, handled: 3, retried: 1, dead_lettered: 0, dropped: 0 };
  await setup.caller.get(QUEUE, next_cursor_id, next_cursor_id, { handled_report });
  const finding = await reported(t, setup, ['handling'], began_ms);
  t.like(finding, { queue_id: QUEUE, consumer_group: 1, through_cursor: ITEMS.length });
});
