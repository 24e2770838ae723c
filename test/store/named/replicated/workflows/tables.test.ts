/** The tables of workflows by themselves: what they answer, what they take, and what a snapshot restores. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { Children } from '../../../../../src/ts/store/features/workflows/state/children.js';
import { Journals } from '../../../../../src/ts/store/features/workflows/state/journals.js';
import { KeptHistory } from '../../../../../src/ts/store/features/workflows/state/kept_history.js';
import { PEER_BYTES, Spawned } from '../../../../../src/ts/store/features/workflows/state/spawned.js';
import { ENTRY_BYTES } from '../../../../../src/ts/store/queue/collections/number_map.js';
import { StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { REF_BYTES } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { NO_DETAILS } from '../../../../../src/ts/store/queue/tables/outcomes.js';
import { LANE_BYTES } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { SectionReader, SectionWriter } from '../../../../../src/ts/store/shared/sections.js';
import { like } from '../../../../support/like.js';
import { CHILDREN, Flows } from './fixture.js';

const PARENTS = { queue_uid: 9, queue: 'parents', partition: 0 };

/** Encodes a part of the state into a writer that has no spare capacity. */
function encoded(part: { encode(writer: SectionWriter): void }): Buffer {
  const writer = new SectionWriter(0);
  part.encode(writer);
  return Buffer.concat(writer.parts());
}

function restored<Part extends { decode(reader: SectionReader): void }>(empty: Part, bytes: Buffer): Part {
  empty.decode(new SectionReader(bytes, 'snapshot'));
  return empty;
}

/** Two children with the ids 1 and 2 and the numbers 11 and 12. Only the first shares its result. */
function twoChildren(): Children {
  const children = new Children();
  for (const id of [1, 2])
    children.add(id, 10 + id, complete('MessageParent', { child_group_id: 1, shares_details: id === 1, ...PARENTS }));
  return children;
}

function endChild(children: Children, id: number): void {
  const child = children.unfinished.get(id);
  if (child !== undefined) children.end(child, 'acknowledged', NO_DETAILS);
}

/** Starts with a journal of three rows. */
function startJournal() {
  const flows = new Flows();
  const order = flows.begin();
  flows.signal(order.id, 'go');
  for (const name of ['a', 'b']) order.step(name);
  return { flows, order, journals: flows.workflows.journals };
}

test('the result of a child goes to its parent only from its own group, and only if the parent may read it', (t) => {
  const children = twoChildren();
  t.true(children.reportsResult(1, 1));
  t.false(children.reportsResult(1, 2));
  t.false(children.reportsResult(2, 1));
});

test('a child takes state until its notice is removed, and so does its sender', (t) => {
  const children = twoChildren();
  const child_bytes = REF_BYTES + ENTRY_BYTES;
  for (const id of [1, 2]) endChild(children, id);
  t.is(children.state_bytes, PEER_BYTES + 2 * child_bytes);
  t.is(children.removeNotices({ target: PARENTS, through: 1 }), 1);
  t.is(children.state_bytes, PEER_BYTES + child_bytes);
  t.is(children.removeNotices({ target: PARENTS, through: 2 }), 1);
  t.is(children.state_bytes, 0);
});

test('a removal of notices that names no known sender removes nothing', (t) => {
  const children = twoChildren();
  endChild(children, 1);
  t.is(children.removeNotices({ target: { ...PARENTS, partition: 1 }, through: 1 }), 0);
  t.is(children.removeNotices({ target: undefined, through: 1 }), 0);
});

test('a restored partition finds a child by its number, whether it is unfinished or has a notice', (t) => {
  const children = twoChildren();
  endChild(children, 1);
  const ids = restored(new Children(), encoded(children)).from(PARENTS)?.ids;
  t.deepEqual([ids?.get(11), ids?.get(12)], [1, 2]);
});

test('the partition and the part of some children take state until the last of them has ended', (t) => {
  const flows = new Flows();
  const [first = 0, second = 0] = flows.begin().spawn('parts', 2);
  const { spawned } = flows.workflows;
  flows.endChildren([first]);
  t.true(spawned.state_bytes >= PEER_BYTES + 2 * REF_BYTES);
  flows.endChildren([second]);
  t.is(spawned.state_bytes, spawned.parents.state_bytes, 'only the counts of the parent are left');
});

test('sends count as awaited up to the last child that goes to the queue of an ancestor, also after a restore', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const [, last_recursive = 0] = order.spawn('own', 2, { is_recursive: true });
  const [other = 0] = order.spawn('other', 1);
  const spawned = restored(new Spawned(), encoded(flows.workflows.spawned));
  t.deepEqual(spawned.childrenFrom(CHILDREN, last_recursive), { is_awaited: true, has_children: true });
  t.deepEqual(spawned.childrenFrom(CHILDREN, other), { is_awaited: false, has_children: true });
  t.is(spawned.childrenFrom(CHILDREN, other + 1), undefined);
});

test('each part of the state of workflows reserves the bytes that it writes', (t) => {
  const { flows, journals } = startJournal();
  t.notThrows(() => encoded(flows.workflows));
  t.notThrows(() => encoded(journals));
});

test('a journal counts with its rows and with a row of its own', (t) => {
  // The signal's fingerprint gives the journal's three rows a column of lanes.
  t.is(startJournal().journals.state_bytes, 4 * REF_BYTES + 3 * LANE_BYTES);
});

test('a signal is not taken for the entry at its place', (t) => {
  const { flows, order, journals } = startJournal();
  t.is(journals.entries.entryAt(flows.journal(order.id), 0), undefined);
  like(t, journals.entries.entryAt(flows.journal(order.id), 1), { rank: 1 });
});

test('the rows of a dropped journal are deleted within the budget of each sweep, and then nothing is left', (t) => {
  const { order, journals } = startJournal();
  journals.drop(1, order.id);
  journals.sweep(new StepBudget(0.1));
  t.is(journals.rows.count, 2);
  journals.sweep(new StepBudget(1));
  t.is(journals.state_bytes, 0);
  t.is(journals.by_group.size, 0);
});

test('when the numbers of journals start again, they skip those that are in use or still being swept', (t) => {
  const { flows, order, journals } = startJournal();
  flows.begin().step('a');
  journals.drop(1, order.id);
  // This sweep deletes the three rows, and stops before it notices that they were the last.
  journals.sweep(new StepBudget(0.25));
  const bytes = encoded(journals);
  bytes.writeBigUInt64LE(2n ** 32n);
  t.is(restored(new Journals(new Spawned()), bytes).create(9).number, 3);
});

test('one release lets go of at most 1,000 ends', (t) => {
  const history = new KeptHistory(() => true);
  for (let position = 1; position <= 1_002; position += 1) history.keep(position, position, 5);
  history.release(5);
  t.deepEqual([...history.positions.from(0)], [1_001, 1_002]);
});
