/** Repeats every command on a full disk, on stores in virtual time. */
import { randomBytes } from 'node:crypto';
import test from 'ava';
import type { Init, PartitionCommand } from '../../../../src/ts/protocol/messages.js';
import { SettleAction } from '../../../../src/ts/protocol/queues/methods.js';
import { targetOf } from '../../../../src/ts/store/named/context.js';
import type { Operation } from '../../../../src/ts/store/named/master/full_disk.js';
import { CommandKind } from '../../../../src/ts/store/state/command.js';
import { fitsInReserve } from '../../../../src/ts/store/state/reserve_use.js';
import { message, receiptsOf, receiveAll, sendAll } from '../fixture.js';
import { KIB, startVirtual, type VirtualStore } from './background/virtual_store.js';

const ROUNDS_MAX = 5_000;
const BACKLOG = 3_000;
const UNKNOWN_ID = 1_000_000;

/** Leaves a store 16 KiB for work, and 2 MiB more for carrying forward. */
function fill(store: VirtualStore): void {
  store.reserve_bytes = 0;
  store.floors = { work: store.log.chosen_bytes + 16 * KIB, carry: store.log.chosen_bytes + 2_064 * KIB };
}

/** Repeats a call until it is refused or writes nothing. */
async function exhaust({ log }: VirtualStore, call: (round: number) => Promise<unknown>) {
  for (let round = 1; round <= ROUNDS_MAX; round += 1) {
    const before = log.chosen_bytes;
    const reason = await call(round).then(
      () => undefined,
      (error) => error.reason ?? Promise.reject(error),
    );
    if (reason !== undefined) return reason;
    if (log.chosen_bytes === before) return 'no write';
  }
  return 'endless';
}

test('after every command has been repeated on a full disk, a drain, a purge and a deletion still work', async (t) => {
  const { client, clock, store, run } = startVirtual(t);
  const { catalog, admin, leases } = client;
  for (const name of ['jobs', 'purged', 'empty', 'closed']) await run(catalog.createQueue(name, { max_attempts: 0 }));
  const batch = Array.from({ length: 1_000 }, () => message('a'));
  for (let sent = 0; sent < BACKLOG + 1; sent += 1_000) {
    await run(sendAll(client, 'jobs', ...batch.slice(0, BACKLOG + 1 - sent)));
  }
  await run(leases.nack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 1))), { dead: true }));
  await run(sendAll(client, 'purged', ...batch));
  const targets = { jobs: targetOf(store.partition('jobs'), 1), empty: targetOf(store.partition('empty'), 1) };
  const { queue } = store.partition('empty');
  const closed = targetOf(store.partition('closed'));
  fill(store);

  const update = (round: number) => catalog.updateQueue('jobs', { retention_ms: 86_400_000 + round });
  t.is(await run(exhaust(store, update)), 'store_full');
  const settlement = (action: number) => ({ action, ids: [UNKNOWN_ID], leases: [UNKNOWN_ID] });
  const change = () => ({ key: randomBytes(16), time_ms: clock.wall_ms() });
  type Case<Name extends Operation> = [ending: string, fields: (round: number) => Init<PartitionCommand[Name]>];
  // The type makes a new operation fail the build until it has a case.
  const cases: { [Name in Operation]: Case<Name>[] } = {
    send: [['store_full', () => ({ messages: [{ record: Buffer.from('a') }] })]],
    settle: [
      ['store_full', () => ({ settlement: settlement(SettleAction.NACK) })],
      ['store_full', () => ({ settlement: settlement(SettleAction.EXTEND) })],
      ['store_full', () => ({ settlement: settlement(SettleAction.RELEASE) })],
      ['no write', () => ({ settlement: settlement(SettleAction.ACK) })],
    ],
    ack_with_sends: [
      ['no write', () => ({ settlement: settlement(SettleAction.ACK), send_counts: [0], sends: [] })],
      ['store_full', () => ({ settlement: settlement(SettleAction.ACK), send_counts: [0], refused: [0] })],
      ['store_full', () => ({ settlement: settlement(SettleAction.ACK), send_counts: [1], sends: [{}] })],
    ],
    lease: [['store_full', () => ({ max: 1, lease_ms: 1 })]],
    install: [
      ['no write', () => ({ queue, index: 0 })],
      ['store_full', (round) => ({ queue: { ...queue, version: queue.version + round }, index: 0 })],
    ],
    close: [['no write', () => true]],
    purge: [['no write', () => ({ change: change() })]],
    purge_matching: [['store_full', () => ({ tenant_hash: 1, from: 1, before: 2 })]],
    cancel: [['store_full', () => UNKNOWN_ID]],
    dead_letters: [
      ['no write', () => ({ change: change() })],
      ['store_full', () => ({ ids: [UNKNOWN_ID] })],
      ['store_full', () => ({ ids: [UNKNOWN_ID], redrive: true })],
    ],
    drop_sends: [['no write', () => ({ all: true, change: change() })]],
    replay: [['store_full', () => ({ since_ms: clock.wall_ms() })]],
    reschedule: [['store_full', () => ({ id: UNKNOWN_ID, due_ms: 1 })]],
    returns: [['store_full', () => ({ take: [UNKNOWN_ID] })]],
    schedule: [
      ['store_full', () => ({ name: 'nightly', pause: true })],
      ['store_full', () => ({ name: 'nightly', remove: true })],
    ],
    // A master proposes these only for something that exists, and no request can repeat them.
    forwarded: [],
    delete_source: [],
    tick: [],
    carry: [],
  };
  const targetFor = (operation: string) => {
    if (operation === 'close') return closed;
    return operation === 'purge' || operation === 'install' ? targets.empty : targets.jobs;
  };
  for (const operation of Object.keys(cases) as Operation[]) {
    for (const [index, [ending, fields]] of cases[operation].entries()) {
      const apply = (round: number) => store.queues.context.apply(targetFor(operation), operation, fields(round));
      t.is(await run(exhaust(store, apply)), ending, `${operation} ${index}`);
    }
  }

  await clock.advance(1_000);
  let acknowledged = 0;
  for (let round = 0; round < BACKLOG && acknowledged < BACKLOG; round += 1) {
    const receipts = receiptsOf(await run(client.receive('jobs', { max: 100 })));
    await run(leases.ack('jobs', receipts));
    acknowledged += receipts.length;
  }
  t.deepEqual([acknowledged, store.partition('jobs').group(1).ledger.open_count], [BACKLOG, 0]);
  // Even the space for carrying forward may be gone.
  store.floors = { work: 0, carry: 0 };
  t.is(await run(exhaust(store, () => store.queues.context.apply(targets.empty, 'tick', {}))), 'store_full');
  t.is(await run(exhaust(store, () => store.queues.context.apply(targets.empty, 'carry', {}))), 'store_full');
  t.is(await run(admin.purge('empty', 'default')), 0);
  t.is(await run(admin.purge('purged', 'default')), 1_000);
  t.is(await run(admin.drop('jobs', 'default', { all: true })), 1);
  for (const name of ['jobs', 'purged', 'empty']) await run(catalog.deleteQueue(name));
  t.is(store.state.count, 0);
});

test('a late copy of a purge that was answered without a write removes nothing', async (t) => {
  const { client, cluster, store, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  fill(store);
  const purge = () => client.admin.purge('jobs', 'default');
  t.is(await run(exhaust(store, purge)), 'no write');
  const { call } = cluster.rpc;
  const copies: Parameters<typeof call>[] = [];
  cluster.rpc.call = (...request) => {
    if (request[2] === 'PurgeGroup') copies.push(request);
    return call(...request);
  };
  t.is(await run(purge()), 0);
  store.reserve_bytes = null;
  await run(sendAll(client, 'jobs', message('confirmed')));
  t.is(copies.length, 1);
  for (const copy of copies) await run(call(...copy));
  t.is(await run(purge()), 1);
});

test('a full store without the catalog limits changes of its partitions, but resumes and deletes', async (t) => {
  const { cluster, run } = startVirtual(t);
  const store = cluster.addStore(2);
  const client = cluster.connect();
  const { catalog } = client;
  await run(catalog.createQueue('jobs', { partitions: 2 }));
  await run(catalog.putGroup('jobs', 'audit'));
  await run(catalog.setPaused('jobs', 'default', true));
  fill(store);
  const tags = (round: number) => [{ name: 'note', value: `${round}`.padEnd(8_000) }];
  t.is(await run(exhaust(store, (round) => catalog.updateQueue('jobs', { tags: tags(round) }))), 'unavailable');
  await t.throwsAsync(run(catalog.putGroup('jobs', 'late')), { message: /disks of the store are full/ });

  await run(catalog.deleteGroup('jobs', 'audit'));
  await run(catalog.setPaused('jobs', 'default', false));
  t.like(store.partition('jobs').queue.groups, [{ name: 'default', paused: false }, { name: 'late' }]);
  await run(catalog.deleteQueue('jobs'));
  t.is(store.state.count, 0);
});

test('of the commands of numbered queues, only those that free space pass the last floor of a full disk', (t) => {
  const fitting = (admits: boolean) =>
    Object.entries(CommandKind).flatMap(([name, kind]) =>
      fitsInReserve({ admitsWork: () => false, admitsCarry: () => admits }, 0, [Uint8Array.of(kind)]) ? name : [],
    );
  t.deepEqual(fitting(false), ['cursors', 'drop', 'partition', 'catalog', 'member_list']);
  t.deepEqual(fitting(true), ['cursors', 'drop', 'fence', 'partition', 'catalog', 'member_list', 'store_list']);
});
