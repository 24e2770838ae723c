/** The steps of a move that are late, repeated, or meant for a copy in another state. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { MovedError, placementAt } from '../../../../../src/ts/protocol/queues/placement.js';
import { type MoveStep, resumesService } from '../../../../../src/ts/store/cluster/moves/state/apply.js';
import { Placements } from '../../../../../src/ts/store/cluster/moves/state/placements.js';
import { bodies, LEASE_MS, refusalOf, TestQueue } from '../leases/fixture.js';
import { COPY, EPOCH, MOVE, Target } from './fixture.js';

const MOVED_TO = placementAt({ store_id: 3, queue_id: COPY.queue_id }, 0, EPOCH);

function step(queue: TestQueue, fields: MoveStep): void {
  queue.apply('move', { epoch: EPOCH, ...fields });
}

function withMessage(): TestQueue {
  const queue = new TestQueue();
  queue.send(['a']);
  return queue;
}

function afterDeparture(): TestQueue {
  const queue = withMessage();
  step(queue, { step: 'freeze' });
  step(queue, { step: 'drop', moved_to: MOVED_TO });
  return queue;
}

test('a copy that waits for its confirmation cannot be frozen', (t) => {
  const queue = withMessage();
  step(queue, { step: 'suspend' });
  t.throws(() => step(queue, { step: 'freeze' }), { message: /was restored/ });
});

test('a thaw of a partition that is not frozen does not prolong its leases', (t) => {
  const queue = withMessage();
  queue.receive();
  queue.advance(LEASE_MS);
  step(queue, { step: 'thaw' });
  queue.tick();
  t.is(queue.counts()?.in_flight, 0);
});

test("a freeze does not count as time for a tenant's rate limit", (t) => {
  const queue = new TestQueue({ tenant_rate_per_s: 1 });
  queue.send(Array(5).fill({ body: 'a', tenant: 'acme' }));
  queue.receive();
  step(queue, { step: 'freeze' });
  queue.advance(10_000);
  step(queue, { step: 'thaw' });
  t.deepEqual(queue.receive(), []);
  queue.advance(1_000);
  t.is(queue.receive().length, 1);
});

test('a thaw of a partition that a store does not have leaves its number unused', (t) => {
  const target = new Target();
  target.step({ step: 'thaw' });
  t.notThrows(() => target.open());
});

test('a drop without the new address keeps the partition', (t) => {
  const queue = withMessage();
  step(queue, { step: 'freeze' });
  step(queue, { step: 'drop' });
  t.is(queue.state.count, 1);
});

test('a dropped partition answers with its new address', (t) => {
  const queue = afterDeparture();
  t.deepEqual(t.throws(() => queue.receive(), { instanceOf: MovedError }).moved_to, MOVED_TO);
});

test('the marker of a dropped partition keeps the counts with which it has left', (t) => {
  const { state, target } = afterDeparture();
  t.deepEqual(state.placements.find(target)?.counts_at_departure, [{ name: 'sent', group_id: 0, count: 1 }]);
});

test('the deletion of a queue removes its markers', (t) => {
  const queue = afterDeparture();
  queue.apply('close', true);
  t.is(queue.state.placements.find(queue.target), undefined);
  t.deepEqual(queue.state.placements.ofQueue(queue.target.queue_uid), []);
});

test('a section of placements with trailing bytes is corrupt', (t) => {
  const section = Buffer.concat([...afterDeparture().state.placements.encode(), Buffer.of(0)]);
  t.throws(() => new Placements().decode(section), { code: 'LOG_CORRUPT' });
});

const USED_NUMBERS: Record<string, () => TestQueue> = {
  'a partition': withMessage,
  'a marker': afterDeparture,
  'a deleted queue'() {
    const queue = new TestQueue();
    queue.apply('close', true);
    return queue;
  },
};

for (const [name, start] of Object.entries(USED_NUMBERS)) {
  test(`a move cannot open a copy in the place of ${name}`, (t) => {
    const queue = start();
    const move = { ...MOVE, to_number: queue.target.queue_id };
    t.throws(() => step(queue, { step: 'open', move }), { message: /has used this partition number/ });
  });
}

test('a step "open" without its move is refused', (t) => {
  t.is(
    refusalOf(() => new Target().step({ step: 'open' })),
    'invalid_argument',
  );
});

test('a later move to the same number does not keep the records of an abandoned one', (t) => {
  const target = new Target().open();
  target.addRecords(withMessage());
  target.open({ id: EPOCH + 1, epoch: EPOCH + 1 });
  t.is(target.arrival?.records.count, 0);
});

test('a suspended copy serves again once it is confirmed, and has no groups left to pause', (t) => {
  const queue = withMessage();
  step(queue, { step: 'suspend' });
  queue.replica.twin = null;
  queue.state.placements.ensure(queue.target).pause_groups = [1];
  t.throws(() => queue.receive(), { message: /waits for the catalog/ });
  step(queue, { step: 'confirm', epoch: 0 });
  t.deepEqual(bodies(queue.receive()), ['a']);
  t.deepEqual(queue.state.placements.find(queue.target)?.pause_groups, []);
});

test('a copy that is confirmed with a higher epoch skips the ids that the lost copy may have used', (t) => {
  const queue = withMessage();
  step(queue, { step: 'confirm' });
  t.true(queue.partition.end_position > 2 ** 32);
});

test('a repeated or late confirmation ends no lease', (t) => {
  const queue = withMessage();
  step(queue, { step: 'confirm' });
  queue.receive();
  for (const epoch of [EPOCH, EPOCH - 1]) step(queue, { step: 'confirm', epoch });
  t.is(queue.counts()?.in_flight, 1);
});

test('a late step "create" leaves no mark of a deleted queue', (t) => {
  const target = new Target();
  target.deleteQueue();
  target.step({ step: 'create' });
  t.is(target.state.placements.find(COPY), undefined);
});

test('a step "create" from another cluster is refused before it changes anything', (t) => {
  const queue = new TestQueue();
  const config = { queue: { ...queue.entry(), cluster_id: 1 } };
  t.throws(() => queue.apply('move', { step: 'create', epoch: EPOCH, config }, COPY), { message: /another cluster/ });
  t.is(queue.state.placements.find(COPY), undefined);
});

test('a restore repeats the steps after which a partition serves, and none that would stop or remove it', (t) => {
  const steps = ['freeze', 'thaw', 'drop', 'activate', 'discard', 'suspend', 'confirm', 'create'];
  t.deepEqual(
    steps.filter((name) => resumesService(complete('MoveCommand', { step: name }))),
    ['thaw', 'activate', 'confirm', 'create'],
  );
});
