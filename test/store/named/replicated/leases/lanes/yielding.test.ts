/** Messages that are postponed repeatedly let others go first. The fixture restores a snapshot at each command. */
import test from 'ava';
import { SettleAction } from '../../../../../../src/ts/protocol/queues/methods.js';
import { YIELD_LEASES_MAX } from '../../../../../../src/ts/store/queue/lanes/yielding.js';
import { bodies, type Leased, type Message, Replica } from '../fixture.js';
import { Jobs } from '../jobs.js';
import { checkLanes } from '../lane_model.js';
import { upTo } from '../stepped.js';

const others = (count: number, fields: Partial<Message> = {}): Message[] =>
  upTo(count).map(() => ({ body: 'other', ...fields }));

function postpone(queue: Jobs, leased: readonly Leased[], hold = ''): void {
  queue.settle(leased, { action: SettleAction.RELEASE, duration_ms: 10, hold });
}

/** Leases one message at a time, postpones those called `refused`, and acknowledges the rest. Returns their bodies. */
function work(queue: Jobs, leases: number, hold = ''): string[] {
  return upTo(leases).flatMap(() => {
    const leased = queue.receive({ max: 1 });
    if (leased[0]?.body === 'refused') postpone(queue, leased, hold);
    else queue.ack(leased);
    queue.advance(10);
    return bodies(leased);
  });
}

/** The indexes of the leases that went to `refused`. */
const turnsIn = (order: readonly string[]): number[] => order.flatMap((body, at) => (body === 'refused' ? [at] : []));

/** A queue whose first message has just come back from its second postponement. */
function withYielding(refused: Partial<Message>, rest: readonly Message[]): { queue: Jobs; id: number } {
  const queue = new Jobs();
  const id = queue.add('refused', refused);
  queue.send(rest);
  work(queue, 2);
  queue.tick(0);
  return { queue, id };
}

const CASES: Record<string, [refused: Partial<Message>, rest: Partial<Message>, hold: string]> = {
  'without a hold': [{}, {}, ''],
  'that holds its group': [{}, {}, 'group'],
  'that holds its tenant': [{ tenant: 'a' }, { tenant: 'a' }, 'tenant'],
  'of a higher priority': [{ priority: 9 }, { priority: 0 }, 'group'],
  'of a higher priority and another tenant': [{ priority: 9, tenant: 'a' }, { tenant: 'b' }, 'group'],
};

for (const [title, [refused, rest, hold]] of Object.entries(CASES)) {
  test(`a message ${title} keeps its place once, and then lets 16 and 32 others pass`, (t) => {
    const queue = new Jobs({ tenant_concurrency: 1 });
    queue.send([{ body: 'refused', ...refused }, ...others(60, rest)]);
    t.deepEqual(turnsIn(work(queue, 55, hold)), [0, 1, 18, 51]);
    checkLanes(queue.partition.laneGroup(1));
  });
}

test('below feature level 8, a postponed message always keeps its place', (t) => {
  const queue = new Jobs({}, undefined, Object.assign(new Replica(), { level: 7 }));
  queue.send([{ body: 'refused' }, ...others(3)]);
  t.deepEqual(turnsIn(work(queue, 5)), [0, 1, 2, 3, 4]);
  t.is(queue.group().unsettled.backoff.first?.postponements, 0);
});

test('a message does not wait if nothing else can be leased, and stays the first of its key', (t) => {
  const { queue, id } = withYielding({ key: 'k' }, [{ body: 'successor', key: 'k' }, ...others(2)]);
  t.is(queue.status(id)?.waiting_for, 'worker');
  t.deepEqual(work(queue, 4), ['other', 'other', 'refused', 'refused']);
  queue.tick(0);
  t.is(queue.group().available(true), 1);
  t.deepEqual(queue.drain(), ['refused', 'successor']);
});

test('many postponed messages together get one in 16 leases, and each gets its turn', (t) => {
  const queue = new Jobs();
  const { ids } = queue.send(others(20, { body: 'refused' }));
  queue.send(others(400));
  for (const _ of upTo(2)) {
    postpone(queue, queue.receive({ max: 20 }));
    queue.advance(10);
  }
  const leased = queue.receive({ max: 16 + 16 * 19 + 1 });
  t.deepEqual(
    turnsIn(bodies(leased)),
    upTo(20).map((turn) => 16 * turn),
  );
  t.deepEqual(
    leased.filter(({ body }) => body === 'refused').map(({ id }) => id),
    ids,
  );
});

test('no backlog keeps a message waiting for more than YIELD_LEASES_MAX leases', (t) => {
  const queue = new Jobs();
  queue.replica.twin = null;
  queue.add('refused');
  work(queue, 20);
  for (const _ of upTo(5)) queue.send(others(1_000));
  t.is(queue.drain().indexOf('refused'), YIELD_LEASES_MAX);
});

test('a hold of the group, or of its tenant, also stops a message that yields', (t) => {
  for (const hold of ['group', 'tenant']) {
    const { queue } = withYielding({ tenant: 'a' }, others(1, { tenant: 'a' }));
    postpone(queue, queue.receive({ max: 1 }), hold);
    t.deepEqual([queue.group().available(true), queue.drain()], [0, []]);
  }
});

test('a resumption and a skipped wait count as the end of a postponement', (t) => {
  const queue = new Jobs();
  const id = queue.add('refused');
  queue.send(others(1));
  postpone(queue, queue.receive({ max: 1 }), 'group');
  queue.update({}, [{ group_id: 1, resume_count: 1 }]);
  postpone(queue, queue.receive({ max: 1 }), 'group');
  queue.apply('reschedule', { waits: [{ group_id: 1, id, due_ms: 10 }] });
  t.deepEqual(queue.drain(), ['other', 'refused']);
});

test('an abort, a purge and a replay leave nothing of a message that yields', (t) => {
  const actions: [act: (queue: Jobs, id: number) => unknown, left: string[]][] = [
    [(queue, id) => queue.abort(id), ['other']],
    [(queue) => queue.apply('purge', {}), []],
    [(queue) => queue.replay(), ['refused', 'other']],
  ];
  for (const [act, left] of actions) {
    const { queue, id } = withYielding({}, others(1));
    const { scheduler } = queue.partition.laneGroup(1);
    t.is(scheduler.yielding_count, 1);
    act(queue, id);
    t.deepEqual([scheduler.yielding_count, queue.drain()], [0, left]);
  }
});

test('a group that is short of space takes its postponed messages before new ones', (t) => {
  const { queue } = withYielding({}, others(1));
  const [grant] = queue.apply('lease', { max: 1, per_key: 1, is_draining: true });
  t.is(grant && queue.replica.read(grant), 'refused');
});

test('a workflow that wakes keeps its place, and its earlier postponements no longer count', (t) => {
  const { queue, id } = withYielding({}, others(3));
  queue.replica.twin = null;
  const { unsettled } = queue.group();
  const delivery = unsettled.get(id);
  if (delivery === undefined) return t.fail();
  unsettled.suspendUntil(delivery, queue.wall_ms + 10);
  queue.tick(10);
  t.deepEqual(work(queue, 3), ['refused', 'refused', 'other']);
});
