/** Limits that only a long list or a long backlog reaches. */
import test from 'ava';
import { ERROR_BYTES_MAX, PROGRESS_BYTES_MAX } from '../../../../src/ts/common/queue_api/api_limits.js';
import { FIRST_PARTITION_NUMBER, GROUPS_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import { SettleAction } from '../../../../src/ts/protocol/queues/methods.js';
import { roomOf } from '../../../../src/ts/store/cluster/moves/master/room.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { schedulesOf } from '../../../../src/ts/store/features/schedules/state/state.js';
import { forwarded } from '../forwarding/fixture.js';
import { startMoves } from '../moves/fixture.js';
import { definitionOf } from '../schedules/fixture.js';
import { assertRefused } from '../shared_store.js';
import { callService, startMaster } from './fixture.js';

type Master = Awaited<ReturnType<typeof startMaster>>;

const LEASE = { ids: [1], leases: [1], duration_ms: -1 };
const groupsOf = (length: number) => Array.from({ length }, (_, at) => ({ group_id: at + 1, name: `g${at}` }));

/** Requests that are valid but for one number, the last value that they may have, and the first that they may not. */
const LIMITS: Record<string, [send: (master: Master, value: number) => Promise<unknown>, last: number, bad: number]> = {
  'the groups of an installation': [
    ({ call, queue }, count) => {
      const entry = { ...queue, version: queue.version + 1, groups: groupsOf(count), last_group_id: count };
      return call('InstallPartition', { config: { queue: entry, index: 0 } });
    },
    GROUPS_MAX,
    GROUPS_MAX + 1,
  ],
  'the size of a progress report': [
    ({ call }, size) =>
      call('Settle', { settlement: { ...LEASE, action: SettleAction.EXTEND, progress: '1'.repeat(size) } }),
    PROGRESS_BYTES_MAX,
    PROGRESS_BYTES_MAX + 1,
  ],
  'the size of an error': [
    ({ call }, size) =>
      call('Settle', { settlement: { ...LEASE, action: SettleAction.NACK, reason: Buffer.alloc(size) } }),
    ERROR_BYTES_MAX,
    ERROR_BYTES_MAX + 1,
  ],
  'the partition number of a move': [
    ({ run, store, target }, to_number) => {
      const move = { queue_uid: 9, to_number, epoch: 1, id: 1 };
      const copy = { ...target, queue_uid: 9, queue_id: to_number };
      return run(callService(store, 'MoveStep', copy, { command: { step: 'open', epoch: 1, move } }));
    },
    FIRST_PARTITION_NUMBER + 9,
    FIRST_PARTITION_NUMBER - 1,
  ],
};

for (const [name, [send, last, bad]] of Object.entries(LIMITS)) {
  test(`a master checks ${name} in an otherwise valid request`, async (t) => {
    const master = await startMaster(t);
    await assertRefused(t, send(master, bad), 'invalid_argument');
    await t.notThrowsAsync(send(master, last));
  });
}

test('a page of waiting sends visits only one send beyond its limit', async (t) => {
  const { store, target, run, send, receive, call } = await startMaster(t);
  await send('a');
  await receive();
  const settlement = { action: SettleAction.ACK, ids: [1], leases: [1] };
  const sends = Array.from({ length: 50 }, () => forwarded('a'));
  await run(store.queues.context.apply(target, 'ack_with_sends', { settlement, send_counts: [50], sends }));
  let visits = 0;
  for (const { refs } of waitingSendsOf(store.partition('jobs')).targets()) {
    const from = refs.from.bind(refs);
    Object.assign(refs, {
      *from(position: number) {
        for (const ref of from(position)) {
          // The forwarder starts at the first send.
          if (position === 11) visits += 1;
          yield ref;
        }
      },
    });
  }
  t.is((await call('ListWaitingSends', { after: 10, limit: 5 })).sends.length, 5);
  t.is(visits, 6);
});

for (const method of ['RedriveMessages', 'DropMessages'] as const) {
  test(`a ${method} without a stamp applies each time that it arrives`, async (t) => {
    const { client, store, run, send, receive, call } = await startMaster(t);
    for (const body of ['a', 'b']) {
      await send(body);
      const receipts = (await receive()).map(({ receipt }) => receipt);
      await run(client.leases.nack('jobs', receipts, { dead: true }));
      t.is((await call(method, { all: true })).count, receipts.length);
      t.is(store.partition('jobs').group(1).dead.count, 0);
    }
  });
}

test('the room of a store counts a send that has just been stored', async (t) => {
  const { store, send } = await startMaster(t);
  store.memory_limits.state_bytes_max = 2 ** 30;
  const measure = async () => (await roomOf(store.queues.context, 0)).memory_bytes;
  const before = await measure();
  await send('a', 'b');
  t.true((await measure()) < before);
});

test('a disk that is full again has a new allowance, although nothing was written in between', async (t) => {
  const { store, clock, target, run } = await startMaster(t);
  let round = 0;
  const write = () => {
    round += 1;
    const change = { key: Buffer.from(String(round).padEnd(16)), time_ms: clock.wall_ms(), detail: 'x'.repeat(8_000) };
    return store.queues.context.apply(target, 'returns', { take: [999], change });
  };
  const exhaust = async () => {
    while (round < 2_000) await write();
  };
  store.reserve_bytes = 2 ** 30;
  await assertRefused(t, run(exhaust()), 'store_full');
  store.reserve_bytes = null;
  await clock.advance(6_000);
  store.reserve_bytes = 2 ** 30;
  await t.notThrowsAsync(run(write()));
});

test('a schedule sends nothing from a store that is exhausted, whichever store its message is for', async (t) => {
  const { client, run, source } = await startMoves(t, { partitions: 2, stores: [2, 3] });
  const names = ['a', 'b', 'c', 'd'];
  for (const name of names) {
    for (const key of ['customer-1', 'order-22', 'x', 'invoice', 'y7', 'zebra']) {
      const definition = definitionOf(name, { cron: '0 0 1 1 *', message: { key } });
      await run(client.schedules.put('jobs', `${name}-${key}`, definition));
    }
  }
  const own = Array.from(schedulesOf(source.partition('jobs'))?.after('') ?? [], ({ name }) => name);
  t.true(own.length > 0);
  source.memory_limits.state_bytes_max = 1;
  for (const name of own) await assertRefused(t, run(client.schedules.run('jobs', name)), 'queue_full');
});
