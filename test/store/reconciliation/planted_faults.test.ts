/**
 * Goal: the comparison of in and out is no tautology. Method: three replicas in this process, over sockets and files; a fault is
 * planted into one of them, below what is compared, and has to be reported soon, with its place.
 */
import test, { type ExecutionContext } from 'ava';
import { reconcile } from '../../../src/ts/cli/store_tool/reconcile.js';
import { PaxosNode } from '../../../src/ts/paxos/node.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { QueueIndex } from '../../../src/ts/store/queue/queue_index.js';
import type { ReadWindow } from '../../../src/ts/store/queue/read_window.js';
import type { ReconciliationReport } from '../../../src/ts/store/reconciliation/report.js';
import { StoreStateMachine } from '../../../src/ts/store/state/state_machine.js';
import { STAYING_MASTERS } from '../../cluster/fixture.js';
import { Caller } from '../caller.js';
import { NO_CURSOR } from '../requests.js';
import { StoreCluster } from '../store_fixture.js';

/** Promised are 5 s, where nobody has to wait for a master or a processor. */
const REPORTED_WITHIN_MS = 30_000;
const QUEUE = 3;
const ITEMS = ['a', 'b', 'c', 'd', 'e'];
/** Another master would not know what was handed out, and acknowledged a moment ago. */
const STAYING = { store_paxos_master_lease: 3_000, ...STAYING_MASTERS };

interface Setup {
  readonly cluster: StoreCluster;
  readonly caller: Caller;
  readonly reports: () => Promise<ReconciliationReport[]>;
}

/** What the tool says. */
async function tool({ cluster }: Setup, known = 0): Promise<{ code: number; lines: string[] }> {
  const client = new RpcClient();
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  const code = await reconcile({ client, addresses: cluster.addresses, queue_id: QUEUE, known, print });
  await client.close();
  return { code, lines };
}

async function setUp(t: ExecutionContext): Promise<Setup> {
  const cluster = await StoreCluster.start(t, { replicas: 3, topic: STAYING });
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

/** Fetches and acknowledges all items of the queue, `limit` of 1,000 a time. */
async function consume(caller: Caller): Promise<number> {
  let { items, next_cursor_id } = await caller.get(QUEUE, NO_CURSOR, NO_CURSOR);
  let consumed = items.length;
  do {
    ({ items, next_cursor_id } = await caller.get(QUEUE, next_cursor_id, next_cursor_id));
    consumed += items.length;
  } while (items.length > 0);
  return consumed;
}

/** Waits until all replicas know that so many items were acknowledged; a failover may take an acknowledgement with it. */
async function acknowledged({ cluster, caller, reports }: Setup, items: number): Promise<void> {
  await cluster.until('the acknowledgement is everywhere', async () => {
    await consume(caller);
    return (await reports()).every(({ queue }) => queue?.consumer_groups[0]?.items === items);
  });
}

/** Replaces a method until the test ends. The replacement gets the object and what the method does without it. */
function plant<Owner extends object, Args extends unknown[], Result>(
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

/** Waits for a finding of this kind on some replica, and that the log and the metrics say so, too. */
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
  t.true(performance.now() - began_ms < REPORTED_WITHIN_MS, 'it is reported in time');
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
  t.truthy(counted, 'a metric counts it');
  if (finding === undefined) throw new Error('unreachable');
  const { code, lines } = await tool(setup);
  t.is(code, 1);
  t.true(
    lines.some((line) => line.includes(finding?.text ?? '?')),
    lines.join('\n'),
  );
  return finding;
}

test.serial('without a fault all replicas agree, and with what consumers acknowledged', async (t) => {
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
    t.like(group?.tallies, { delivered: 100, passed_over: 0 });
  }
  const { code, lines } = await tool(setup);
  t.deepEqual([code, lines.at(-1)], [0, 'clean']);
  await cluster.store(2).halt();
  const partly = await tool(setup);
  t.deepEqual([partly.code, partly.lines.at(-1)], [3, 'not every replica answered']);
});

test.serial('the accounts survive that all replicas are killed, and a failover', async (t) => {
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
  plant(t, QueueIndex.prototype, 'append', (self, original, args: [number, ...unknown[]]) => {
    chosen ??= self;
    if (self !== chosen || args[0] !== ITEMS.length + 2) original(...args);
  });
  const began_ms = performance.now();
  await setup.caller.add(QUEUE, ITEMS);
  const finding = await reported(t, setup, ['index'], began_ms);
  t.like(finding, { queue_id: QUEUE, consumer_group: null, through_cursor: 2 * ITEMS.length });
});

test.serial('an item that a Get skips is reported once it is acknowledged', async (t) => {
  const setup = await setUp(t);
  await setup.caller.add(QUEUE, ITEMS);
  plant(t, QueueIndex.prototype, 'readInto', (_self, original, args: [ReadWindow, ...unknown[]]) => {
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
  await setup.cluster.until('all replicas know that a master found it', async () => {
    return (await setup.reports()).every(({ mismatches, clean }) => mismatches === 1 && !clean);
  });
  // It is reported once, and what follows is compared again.
  await setup.caller.add(QUEUE, ITEMS);
  t.is(await consume(setup.caller), ITEMS.length);
  await acknowledged(setup, 2 * ITEMS.length);
  for (const { mismatches } of await setup.reports()) t.is(mismatches, 1);
  // Restarted replicas know that there was a difference, and an operator can say that it was looked into.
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
  plant(t, StoreStateMachine.prototype, 'apply', (self, original, args: unknown[]) => {
    chosen ??= self;
    const results: unknown = original(...args);
    // An audit may come first: it has no result, and adds nothing however often it is applied.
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
  plant(t, PaxosNode.prototype, 'value', (_self, original, args: unknown[]) => {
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

test.serial('a consumer that accounts for fewer items than it got is reported', async (t) => {
  const setup = await setUp(t);
  await setup.caller.add(QUEUE, ITEMS);
  const { prev_cursor_id, next_cursor_id } = await setup.caller.get(QUEUE, NO_CURSOR, NO_CURSOR);
  const began_ms = performance.now();
  const handled_report = { from_cursor_id: prev_cursor_id, handled: 3, retried: 1, dead_lettered: 0, dropped: 0 };
  await setup.caller.get(QUEUE, next_cursor_id, next_cursor_id, { handled_report });
  const finding = await reported(t, setup, ['handling'], began_ms);
  t.like(finding, { queue_id: QUEUE, consumer_group: 1, through_cursor: ITEMS.length });
});
