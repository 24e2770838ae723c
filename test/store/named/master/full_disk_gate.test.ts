/** Which part of a full disk's reserve each command may use, and how the gate slows down those that free nothing. */

import test, { type ExecutionContext } from 'ava';
import type { Init, PartitionCommand } from '../../../../src/ts/protocol/messages.js';
import { hasReason } from '../../../../src/ts/protocol/queues/errors.js';
import { SettleAction } from '../../../../src/ts/protocol/queues/methods.js';
import { StrictOrder } from '../../../../src/ts/protocol/queues/strict_order.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { historyBytes } from '../../../../src/ts/store/features/history/state/history.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { type CommandTarget, RefusalError, targetOf } from '../../../../src/ts/store/host/context.js';
import { FullDiskGate, type Operation } from '../../../../src/ts/store/host/upkeep/full_disk.js';
import { like } from '../../../support/like.js';
import { KIB, MIB, type VirtualStore } from '../../../support/virtual_store.js';
import { message } from '../fixture.js';
import { forwarded } from '../forwarding/fixture.js';
import { definitionOf } from '../schedules/fixture.js';
import { HOUR_MS, startWorkflows } from '../workflows/fixture.js';
import { depose } from './background/fixture.js';
import { startMaster } from './fixture.js';
import { settle } from './methods/fixture.js';

const ANY = Number.POSITIVE_INFINITY;
const NOTHING_LEFT = { work: 0, carry: 0, lease: 0 };
const LEASES_LEFT = { work: 0, carry: 0, lease: ANY };
const WORK_LEFT = { work: ANY, carry: ANY, lease: ANY };
const CHANGE = { key: Buffer.alloc(16) };

/** From the fullest disk on: the name of the commands that first fit there. No allowance has space for 2 MiB. */
const DISKS = [
  ['always', NOTHING_LEFT, 2 * MIB],
  ['install', NOTHING_LEFT, 1],
  ['paced', LEASES_LEFT, 2 * MIB],
  ['carry', { work: 0, carry: ANY, lease: ANY }, 2 * MIB],
  ['work', WORK_LEFT, 2 * MIB],
  ['change', WORK_LEFT, 1],
] as const;

/** Returns a function that names the part of the reserve that a command may use, or gives the answer that replaces it. */
function classifier(store: VirtualStore, target: CommandTarget) {
  return async <Name extends Operation>(operation: Name, fields: Init<PartitionCommand[Name]>): Promise<unknown> => {
    try {
      for (const [use, floors, bytes] of DISKS) {
        Object.assign(store, { reserve_bytes: 0, floors });
        const gate = new FullDiskGate(store.queues.context);
        const answer = await gate
          .pass(operation, { ...target, [operation]: fields }, bytes, async () => use)
          .catch((error) => (hasReason(error, 'store_full') ? undefined : Promise.reject(error)));
        if (answer !== undefined) return answer === use ? use : { answer };
      }
      return 'no';
    } finally {
      Object.assign(store, { reserve_bytes: null, floors: null });
    }
  };
}

async function start(...options: Parameters<typeof startMaster>) {
  const master = await startMaster(...options);
  const { store, run } = master;
  const target = targetOf(store.partition('jobs'), 1);
  const apply = <Name extends Operation>(operation: Name, fields: Init<PartitionCommand[Name]>) =>
    run(store.queues.context.apply(target, operation, fields));
  return { ...master, apply, useOf: classifier(store, target) };
}

const ack = (id: number, lease: number) => ({ action: SettleAction.ACK, ids: [id], leases: [lease] });

test('only an ack that settles a message is written, and the others are answered from the state', async (t) => {
  const master = await start(t);
  const { send, receive, useOf } = master;
  await send('open', 'acknowledged', 'rejected');
  await receive();
  await settle(master, 'ACK', [2, 2]);
  await settle(master, 'NACK', [3, 3]);
  t.is(await useOf('settle', { settlement: ack(1, 1) }), 'always');
  t.deepEqual(await useOf('settle', { settlement: ack(2, 2) }), { answer: [true] });
  t.deepEqual(await useOf('settle', { settlement: ack(1, 9) }), { answer: [false] });
  t.deepEqual(await useOf('settle', { settlement: ack(3, 0) }), { answer: [false] });
});

test('a late ack that would overtake an earlier message of its key is neither written nor confirmed', async (t) => {
  const { send, receive, clock, useOf } = await start(t, { lease_ms: 100 });
  await send(message('first', { key: 'k' }), message('second', { key: 'k' }));
  await receive({ per_key: 2 });
  await clock.advance(500);
  t.deepEqual(await useOf('settle', { settlement: ack(2, 2) }), { answer: [false] });
  t.deepEqual(await useOf('ack_with_sends', { settlement: ack(2, 2) }), { answer: { applied: [false], refused: [] } });
});

test('the late ack of an aborted message is written', async (t) => {
  const { send, receive, call, clock, useOf } = await start(t, { lease_ms: 100 });
  await send('a');
  await receive();
  await call('AbortMessage', { id: 1 });
  await clock.advance(500);
  t.is(await useOf('settle', { settlement: ack(1, 1) }), 'always');
});

test('a nack counts as work, and an extension or a release is paced like a lease', async (t) => {
  const { useOf } = await start(t);
  t.is(await useOf('settle', { settlement: { action: SettleAction.NACK } }), 'work');
  t.is(await useOf('settle', { settlement: { action: SettleAction.EXTEND } }), 'paced');
  t.is(await useOf('settle', { settlement: { action: SettleAction.RELEASE } }), 'paced');
  t.is(await useOf('lease', { max: 1 }), 'paced');
});

test('an ack gets no space for its messages, and is paced if those were left out', async (t) => {
  const { send, receive, useOf } = await start(t);
  await send('a');
  await receive();
  const settlement = ack(1, 1);
  t.is(await useOf('ack_with_sends', { settlement, sends: [forwarded('next')] }), 'no');
  t.is(await useOf('ack_with_sends', { settlement, refused: [0] }), 'paced');
  t.is(await useOf('ack_with_sends', { settlement }), 'always');
});

test('a step of up to 1 KiB is paced, and a larger one counts as work', async (t) => {
  const { useOf } = await start(t);
  t.is(await useOf('step', { record: Buffer.alloc(KIB) }), 'paced');
  t.is(await useOf('step', { record: Buffer.alloc(KIB + 1) }), 'work');
});

test('a signal of up to 1 KiB is paced if it ends a wait, and a larger one counts as work', async (t) => {
  const { store, begin } = await startWorkflows(t);
  await (await begin()).wait('go', 'signal');
  const partition = store.partition('orders');
  const group = partition.group(1);
  const name_hash = workflowsOf(group)?.journals.waitOf(group, 1)?.name_hash;
  const useOf = classifier(store, targetOf(partition));
  t.is(await useOf('signal', { id: 1, name_hash, record: Buffer.alloc(KIB) }), 'paced');
  t.is(await useOf('signal', { id: 1, name_hash, record: Buffer.alloc(KIB + 1) }), 'work');
});

test("the removal of a child's notices is written only if it covers the oldest one", async (t) => {
  const { store, child_store, begin, next } = await startWorkflows(t);
  await (await begin()).spawn('parts', 1);
  const child = await next('parts');
  // The parent cannot store the notice, so it stays.
  store.log.refuse('other');
  await child.ack();
  const target = { queue_uid: store.partition('orders').queue.queue_uid, partition: 0 };
  const partition = child_store.partition('parts');
  const through = workflowsOf(partition)?.children.from(target)?.notices.refs.first?.position ?? 0;
  const useOf = classifier(child_store, targetOf(partition));
  t.is(await useOf('notices_sent', { target, through }), 'always');
  t.deepEqual(await useOf('notices_sent', { target, through: through - 1 }), { answer: 0 });
  t.deepEqual(await useOf('notices_sent', { target: { ...target, partition: 1 }, through }), { answer: 0 });
});

test('the removal of forwarded messages is written only if it covers the oldest one of its target', async (t) => {
  const { store, send, receive, apply, useOf } = await start(t);
  await send('a');
  await receive();
  const target = forwarded('next');
  await apply('ack_with_sends', { settlement: ack(1, 1), send_counts: [1], sends: [target] });
  const through = waitingSendsOf(store.partition('jobs')).to(target)?.refs.first?.position ?? 0;
  t.is(await useOf('forwarded', { target, through }), 'always');
  t.deepEqual(await useOf('forwarded', { target, through: through - 1 }), { answer: 0 });
  t.deepEqual(await useOf('forwarded', { target: { ...target, partition: 1 }, through }), { answer: 0 });
});

test('a partition can leave a full store, but none can arrive', async (t) => {
  const { useOf } = await start(t);
  for (const step of ['open', 'records', 'state']) t.is(await useOf('move', { step }), 'no', step);
  for (const step of ['freeze', 'thaw', 'drop']) t.is(await useOf('move', { step }), 'carry', step);
});

test('only the steps that end the suspension of a copy may use the whole reserve', async (t) => {
  const { apply, useOf } = await start(t);
  await apply('move', { step: 'freeze', epoch: 1 });
  for (const step of ['thaw', 'drop', 'activate', 'discard', 'confirm'])
    t.is(await useOf('move', { step }), 'always', step);
  t.is(await useOf('move', { step: 'freeze' }), 'carry');
});

test('an installation is written only if its version is new', async (t) => {
  const { queue, useOf } = await start(t);
  const install = (version: number) => useOf('install', { queue: { ...queue, version } });
  t.is(await install(queue.version + 1), 'install');
  t.deepEqual(await install(queue.version), { answer: null });
});

test('the deletion of a queue is written only once', async (t) => {
  const { apply, useOf } = await start(t);
  t.is(await useOf('close', true), 'always');
  await apply('close', true);
  t.deepEqual(await useOf('close', true), { answer: null });
});

test('a tick may use the whole reserve if it trims the history', async (t) => {
  const master = await start(t);
  const { store, send, receive, useOf } = master;
  await send('a');
  await receive();
  await settle(master, 'ACK', [1, 1]);
  const bytes = historyBytes(store.partition('jobs'));
  for (const history_bytes_max of [0, bytes - 1]) t.is(await useOf('tick', { history_bytes_max }), 'always');
  for (const history_bytes_max of [-1, bytes]) t.is(await useOf('tick', { history_bytes_max }), 'carry');
});

test('a tick may use the whole reserve if a message has expired', async (t) => {
  const { clock, send, useOf } = await start(t, { retention_ms: HOUR_MS });
  await send('a');
  clock.wall_offset_ms += HOUR_MS;
  t.is(await useOf('tick', {}), 'always');
});

test('a purge is written only if its group has a message', async (t) => {
  const { send, useOf } = await start(t);
  t.deepEqual(await useOf('purge', {}), { answer: 0 });
  await send('a');
  t.is(await useOf('purge', {}), 'always');
});

for (const groups of [['default'], ['default', 'audit']]) {
  test(`a purge of only delayed messages is written with the groups ${groups}`, async (t) => {
    const { send, useOf } = await start(t, { groups });
    await send(message('later', { delay_ms: HOUR_MS }));
    t.deepEqual(await useOf('purge', {}), 'always');
  });
}

test('a purge is written if it frees a blocked key', async (t) => {
  const master = await start(t, { strict_order: StrictOrder.ALWAYS });
  await master.send(message('a', { key: 'k' }));
  await master.receive();
  await settle(master, 'NACK', [1, 1], { dead: true });
  t.is(await master.useOf('purge', {}), 'always');
});

test('a purge of an empty group is written if it forgets a dedup_id', async (t) => {
  const { send, call, useOf } = await start(t);
  t.deepEqual(await useOf('purge', { forget_dedup_ids: true }), { answer: 0 });
  await send(message('a', { dedup_id: 'd' }));
  await call('PurgeGroup', {});
  t.deepEqual(await useOf('purge', {}), { answer: 0 });
  t.is(await useOf('purge', { forget_dedup_ids: true }), 'always');
});

test('a drop of dead letters may use the whole reserve only if it certainly removes one', async (t) => {
  const master = await start(t);
  const { store, send, receive, useOf } = master;
  t.deepEqual(await useOf('dead_letters', { ids: [1], before: 9 }), { answer: 0 });
  await send('a');
  await receive();
  await settle(master, 'NACK', [1, 1], { dead: true });
  const position = store.partition('jobs').group(1).dead.first?.position ?? 0;
  t.deepEqual(await useOf('dead_letters', { before: position }), { answer: 0 });
  t.is(await useOf('dead_letters', { before: position + 1 }), 'always');
  t.is(await useOf('dead_letters', { ids: [1] }), 'paced');
  t.is(await useOf('dead_letters', { positions: [position] }), 'paced');
  t.is(await useOf('dead_letters', { before: position + 1, redrive: true }), 'change');
});

test('of the changes of schedules, only the removal of an existing one may use the whole reserve', async (t) => {
  const { call, useOf } = await start(t);
  await call('PutSchedule', { name: 'hourly', definition: definitionOf('hourly', { every_ms: HOUR_MS }) });
  t.is(await useOf('schedule', { name: 'hourly', remove: true }), 'always');
  t.is(await useOf('schedule', { name: 'hourly', pause: true }), 'change');
  t.is(await useOf('schedule', { name: 'other', remove: true }), 'change');
});

test('the deletion of an unknown source is not written', async (t) => {
  const { useOf } = await start(t);
  t.deepEqual(await useOf('delete_source', 'unknown'), { answer: 0 });
});

/** A gate for a queue with one ready message, on a disk that has space only for leases. */
async function startGate(t: ExecutionContext) {
  const master = await start(t);
  const { store } = master;
  await master.send('a');
  Object.assign(store, { reserve_bytes: 0, floors: LEASES_LEFT });
  const gate = new FullDiskGate(store.queues.context);
  const target = targetOf(store.partition('jobs'), 1);
  /** Resolves to whether the command was proposed. The proposal gives `result`. */
  async function passes(operation: Operation, fields: unknown, bytes = 1, result: unknown = null) {
    let is_proposed = false;
    const propose = async () => {
      is_proposed = true;
      return result;
    };
    await gate
      .pass(operation, { ...target, [operation]: fields }, bytes, propose)
      .catch((error) => hasReason(error, 'store_full') || Promise.reject(error));
    return is_proposed;
  }
  return { ...master, gate, passes, passesLease: (bytes?: number) => passes('lease', { max: 1 }, bytes) };
}

test('paced commands may write 64 KiB, and then one passes each second', async (t) => {
  const { clock, passesLease } = await startGate(t);
  t.true(await passesLease(64 * KIB - 1));
  t.true(await passesLease());
  t.false(await passesLease());
  await clock.advance(999);
  t.false(await passesLease());
  await clock.advance(1);
  t.true(await passesLease());
  t.false(await passesLease());
});

const BETWEEN_LEASES: [what: string, Operation, fields: unknown, result: unknown, ends_pacing: boolean][] = [
  ['a purge', 'purge', {}, 1, true],
  ['a cancellation that removes a message', 'cancel', 1, 1, true],
  ['a cancellation that removes nothing', 'cancel', 9, 0, false],
  ['a purge of a key that removes a message', 'purge_matching', {}, { count: 1, next: 0 }, true],
  ['a purge of a key that removes nothing', 'purge_matching', {}, { count: 0, next: 0 }, false],
  ['a new share of a limit', 'share', {}, true, false],
  ['a new run of a workflow', 'continue_as_new', {}, null, false],
  ['a replay', 'replay', {}, 1, false],
];

for (const [what, operation, fields, result, ends_pacing] of BETWEEN_LEASES) {
  test(`${what} ${ends_pacing ? 'ends' : 'does not end'} the pacing of its group`, async (t) => {
    const { store, passes, passesLease } = await startGate(t);
    await passesLease(64 * KIB);
    store.floors = WORK_LEFT;
    t.true(await passes(operation, fields, 1, result));
    store.floors = LEASES_LEFT;
    t.is(await passesLease(), ends_pacing);
  });
}

test('records of changes without an effect use an allowance, and then the space for leases', async (t) => {
  const { store, gate, passes } = await startGate(t);
  const fields = { change: CHANGE };
  store.floors = NOTHING_LEFT;
  let count = 0;
  while (count < 3_000 && (await passes('drop_sends', fields))) count += 1;
  t.is(count, MIB / 512);
  const command = { ...targetOf(store.partition('jobs')), drop_sends: fields };
  const error = await t.throwsAsync(gate.pass('drop_sends', command, 1, async () => 0));
  like(t, error, { reason: 'store_full', outcome_unknown: true });
  store.floors = LEASES_LEFT;
  t.true(await passes('drop_sends', fields));
});

test('an allowance is renewed if the disk has had space in between', async (t) => {
  const { store, gate, passes } = await startGate(t);
  store.floors = WORK_LEFT;
  t.true(await passes('replay', {}, MIB));
  t.false(await passes('replay', {}));
  store.reserve_bytes = null;
  gate.refresh();
  store.reserve_bytes = 0;
  t.true(await passes('replay', {}));
});

test('a deposed master does not answer from its state instead of writing', async (t) => {
  const { store, passes } = await startGate(t);
  depose(store);
  await t.throwsAsync(passes('drop_sends', {}), { instanceOf: RefusalError });
});
