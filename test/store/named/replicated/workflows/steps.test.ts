/** The commands that record values, failures and the parts of spawns. */
import test from 'ava';
import {
  CHILDREN_MAX,
  JOURNAL_ENTRIES_MAX,
  WAITING_SEND_LIMITS,
} from '../../../../../src/ts/protocol/queues/limits.js';
import { hashOf } from '../../../../../src/ts/store/delivery/names.js';
import { waitingSendsOf } from '../../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { bytesMaxAt } from '../../../../../src/ts/store/features/workflows/state/journal_writer.js';
import { like } from '../../../../support/like.js';
import { forwarded } from '../../forwarding/fixture.js';
import { level4Replica, refusalOf } from '../leases/fixture.js';
import { Flows, type Handler, recordOf } from './fixture.js';

/** Each call adds the entry "new", whose record has this value. */
const WRITES: Record<string, [value: string, write: (order: Handler) => unknown]> = {
  'a step': ['1', (order) => order.step('new')],
  'a failure': ['{}', (order) => order.fail('new')],
  'a failed attempt': ['{}', (order) => order.retry('new', 0)],
  'a spawn': ['', (order) => order.spawn('new', 1)],
  'a wait': ['', (order) => order.wait('new', 'signal')],
};

for (const [what, [value, write]] of Object.entries(WRITES)) {
  test(`${what} may be the last entry that a journal has room for, but no later one`, (t) => {
    const flows = new Flows();
    const order = flows.begin();
    order.step('first');
    flows.inflate(order.id, { entries: JOURNAL_ENTRIES_MAX });
    t.is(
      refusalOf(() => write(order)),
      'workflow_limit',
    );
    flows.inflate(order.id, { entries: JOURNAL_ENTRIES_MAX - 1 });
    t.is(
      refusalOf(() => write(order)),
      null,
    );
  });

  test(`${what} may take the last byte of a journal, but no more`, (t) => {
    const flows = new Flows();
    const order = flows.begin();
    order.step('first');
    const bytes = bytesMaxAt(flows.replica.level) - recordOf('new', value).length;
    flows.inflate(order.id, { bytes: bytes + 1 });
    t.is(
      refusalOf(() => write(order)),
      'workflow_limit',
    );
    flows.inflate(order.id, { bytes });
    t.is(
      refusalOf(() => write(order)),
      null,
    );
  });

  test(`${what} needs a live lease`, (t) => {
    const order = new Flows().begin();
    order.nack();
    t.is(
      refusalOf(() => write(order)),
      'lease_lost',
    );
  });
}

test('only finished entries count as steps, and each of them once', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('a');
  order.step('a');
  order.retry('b', 0);
  order.fail('c');
  t.is(flows.workflows.step_count, 2);
});

test('at level 4, a journal gets nothing that release 0.4.0 would misread', (t) => {
  const flows = new Flows({}, undefined, level4Replica());
  const order = flows.begin();
  order.step('a');
  order.spawn('parts', 1);
  order.step('b');
  t.is(flows.journal(order.id).finished, 0);
  t.is(flows.workflows.journals.rows.count, 3, 'there is one row for each entry');
});

test('the answer to a step tells of the abort of its own message, and of no other', (t) => {
  const flows = new Flows();
  const [aborted, other] = [flows.begin(), flows.begin()];
  flows.abort(aborted.id);
  t.true(aborted.step('a')?.is_aborted);
  t.false(other.step('a')?.is_aborted);
});

test('a final failure gives the message all of its attempts again, but a failed attempt of a step does not', (t) => {
  const flows = new Flows();
  flows.begin().nack();
  const second = flows.next();
  second.retry('a', 0);
  second.nack();
  const third = flows.next();
  t.is(third.leased.attempt, 3);
  third.fail('a');
  third.nack();
  t.is(flows.next().leased.attempt, 2);
});

test('a repeated failed attempt does not prolong its backoff', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('a', 1_000);
  flows.advance(1_000);
  t.false(order.retry('a', 1_000)?.is_new);
  t.deepEqual(order.request('', 'sleep', { pending: ['a'] })?.due, [0]);
});

test('a failed attempt cannot replace an open entry of another kind', (t) => {
  const order = new Flows().begin();
  order.invoke('label');
  t.is(
    refusalOf(() => order.retry('label', 0, 2)),
    'invalid_argument',
  );
});

test('a failure can take its place before the first entry', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('a');
  order.step('b');
  order.fail('early', { before_hash: hashOf('a') });
  t.deepEqual(flows.delivered(order.id), ['failure early {}', 'run a 1', 'run b 1']);
});

test('a spawn may begin and end with an empty part, and a repeated part changes nothing', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  like(t, order.part('parts', 0), { is_new: true, entries: [{ total: 0, is_open: true }] });
  like(t, order.part('parts', 2), { is_new: true, entries: [{ total: 2, is_open: true }] });
  like(t, order.part('parts', 2), { is_new: false, entries: [{ total: 2, is_open: true }] });
  order.part('parts', 0, { first_index: 2, done: true });
  t.deepEqual(flows.delivered(order.id), ['spawn parts 2']);
});

test('a message may have a million children, but no more', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.spawn('first', 1);
  const parent = flows.workflows.parentOf(flows.group(), order.id);
  if (parent !== undefined) flows.workflows.spawned.save({ ...parent, total: CHILDREN_MAX - 1 });
  t.is(
    refusalOf(() => order.spawn('last', 2)),
    'workflow_limit',
  );
  t.is(
    refusalOf(() => order.spawn('last', 1)),
    null,
  );
});

test('a spawn whose children do not fit among the waiting sends stores none of them', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const length = WAITING_SEND_LIMITS.target_partitions_max + 1;
  const sends = Array.from({ length }, (_, partition) => forwarded('child', 7, partition));
  t.is(
    refusalOf(() => order.part('parts', sends)),
    'queue_full',
  );
  t.is(waitingSendsOf(flows.partition).count, 0);
});
