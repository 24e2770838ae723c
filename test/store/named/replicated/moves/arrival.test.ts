/** How a target builds its copy. The fixture restores a snapshot at each command. */
import test from 'ava';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import type { MoveStep } from '../../../../../src/ts/store/cluster/moves/state/apply.js';
import { Arrival, stateChecksum } from '../../../../../src/ts/store/cluster/moves/state/arrival.js';
import { waitingSendsOf } from '../../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { Partition } from '../../../../../src/ts/store/queue/partition.js';
import { SectionReader, SectionWriter } from '../../../../../src/ts/store/shared/sections.js';
import { like } from '../../../../support/like.js';
import { TestQueue } from '../leases/fixture.js';
import { EPOCH, encodedState, MOVE, Target } from './fixture.js';

const OUT_OF_STEP = { instanceOf: QueueError, message: /does not match the progress/ };

/** A target that has the records of a source with two messages. */
function withRecords() {
  const [source, target] = [new TestQueue(), new Target()];
  source.send(['first', 'second']);
  target.open().addRecords(source);
  return { source, target, state: encodedState(source) };
}

/** The step that adds a record for each of some instances of the source. */
function recordsOf(offset: number, ...instances: number[]): MoveStep {
  const records = instances.map(() => Buffer.from('record'));
  return { step: 'records', offset, records, instances, offsets: instances.map(() => 0) };
}

const WRONG_RECORDS: Record<string, MoveStep> = {
  'after a gap': recordsOf(2, 6),
  'for a position that it has': recordsOf(0, 6),
  'that it has': recordsOf(1, 5),
  'in descending order': recordsOf(1, 7, 6),
};

for (const [name, step] of Object.entries(WRONG_RECORDS)) {
  test(`a target refuses records ${name}`, (t) => {
    const target = new Target().open();
    target.step(recordsOf(0, 5));
    t.throws(() => target.step(step), OUT_OF_STEP);
  });
}

test('a target takes the records that follow its last one', (t) => {
  const target = new Target().open();
  for (const step of [recordsOf(0, 5), recordsOf(1, 6, 7)]) target.step(step);
  t.is(target.arrival?.records.last.instance, 7);
});

test('a target counts the records that have arrived, and their size', (t) => {
  like(t, withRecords().target.arrival?.records, { count: 2, record_bytes: 'firstsecond'.length });
});

test('a part of a state must begin where the last one has ended', (t) => {
  const { target, state } = withRecords();
  const { checksum: before = 0 } = target.addState(state);
  const checksum = stateChecksum(before, state);
  t.throws(() => target.step({ step: 'state', offset: state.length + 1, state, checksum }), OUT_OF_STEP);
});

test('a state that starts again replaces the parts so far', (t) => {
  const { target, state } = withRecords();
  target.addState(Buffer.from('the first part from an earlier master'));
  target.step(target.addState(state));
  t.is(target.arrival?.complete?.partition.messages.count, 2);
});

test('a state of another length than the source has sent is not completed', (t) => {
  const { target, state } = withRecords();
  const completion = target.addState(state);
  t.throws(() => target.step({ ...completion, offset: state.length + 1 }), OUT_OF_STEP);
});

test('a complete copy stays complete if its move repeats the opening and the completion', (t) => {
  const { target, state } = withRecords();
  const completion = target.addState(state);
  target.step(completion);
  target.open();
  target.step(completion);
  t.is(target.arrival?.complete?.partition.messages.count, 2);
});

test('a complete copy frees the encoded state', (t) => {
  const { target, state } = withRecords();
  const record_bytes = target.state.placements.arriving_bytes;
  target.step(target.addState(state));
  t.is(target.state.placements.arriving_bytes, record_bytes + (target.arrival?.complete?.partition.state_bytes ?? 0));
});

for (const is_complete of [false, true]) {
  test(`a later epoch keeps the records, and drops ${is_complete ? 'a complete' : 'an unfinished'} state`, (t) => {
    const { target, state } = withRecords();
    const record_bytes = target.state.placements.arriving_bytes;
    const completion = target.addState(state);
    if (is_complete) target.step(completion);
    target.open({ epoch: EPOCH + 1 });
    t.is(target.state.placements.arriving_bytes, record_bytes);
  });
}

test('a state with trailing bytes is refused as malformed', (t) => {
  const { target, state } = withRecords();
  const completion = target.addState(Buffer.concat([state, Buffer.of(0)]));
  t.throws(() => target.step(completion), { message: /^the copied state is malformed/ });
});

test('a bug in the decoding of a state is not taken for a malformed state', (t) => {
  const { target, state } = withRecords();
  const completion = target.addState(state);
  const { decode } = Partition;
  Partition.decode = () => {
    throw new TypeError('a bug');
  };
  try {
    t.throws(() => target.step(completion), { instanceOf: TypeError });
  } finally {
    Partition.decode = decode;
  }
});

test('the state of another queue or of another partition is refused', (t) => {
  const cases = [
    [new Target().open(), new TestQueue({}, undefined, undefined, 2)],
    [new Target().open({ index: 1 }), new TestQueue()],
  ] as const;
  for (const [target, source] of cases) {
    const completion = target.addState(encodedState(source));
    t.throws(() => target.step(completion), { message: /belongs to another partition/ });
  }
});

test('a snapshot has an arriving copy, however little room its buffer has left', (t) => {
  for (let spare_bytes = 0; spare_bytes < 128; spare_bytes += 4) {
    const writer = new SectionWriter(spare_bytes);
    new Arrival(MOVE).encode(writer);
    t.deepEqual(Arrival.decode(new SectionReader(Buffer.concat(writer.parts()), 'snapshot')).move, MOVE);
  }
});

test('a store whose first partition has moved there refuses the queues of other clusters', (t) => {
  const [source, target] = [new TestQueue(), new Target()];
  source.send(['a']);
  target.takeOver(source);
  t.throws(() => target.state.checkCluster(1), { message: /another cluster/ });
});

test("a lease keeps its remaining time on the target's clock", (t) => {
  const [source, target] = [new TestQueue(), new Target()];
  source.send(['a']);
  source.receive({ lease_ms: 1_000 });
  source.advance(400);
  target.clock_ms = 50_000;
  target.takeOver(source);
  t.is(target.partition.group(1).unsettled.get(1)?.due_ms, 50_600);
});

test("a waiting send refers to its copy in the target's log", (t) => {
  const [source, target] = [new TestQueue(), new Target()];
  source.send(['a']);
  const [{ id = 0, lease = 0 } = {}] = source.receive();
  const settlement = { action: SettleAction.ACK, ids: [id], leases: [lease] };
  const sends = [{ queue_uid: 2, queue: 'next', record: Buffer.from('receipt') }];
  source.apply('ack_with_sends', { settlement, send_counts: [1], sends });
  target.takeOver(source);
  const refs = waitingSendsOf(target.partition).olderThan(Number.POSITIVE_INFINITY);
  t.deepEqual(
    Array.from(refs, (ref) => target.replica.read(ref)),
    ['receipt'],
  );
});

const MISSING = { message: 'a copied record is missing' };

/** A source that has the same record at the same offset of several instances. */
function withEqualRecords(count: number) {
  const source = new TestQueue();
  for (let left = count; left > 0; left -= 1) source.send(['same']);
  return { source, refs: [...source.partition.messages.from(0)] };
}

test('a state is refused if none of its records has arrived', (t) => {
  const target = new Target().open();
  const completion = target.addState(encodedState(withEqualRecords(1).source));
  t.throws(() => target.step(completion), MISSING);
});

test('an equal record from another instance does not stand in for a missing one', (t) => {
  const { source, refs } = withEqualRecords(2);
  const [{ instance = 0, offset = 0 } = {}, second] = refs;
  t.is(second?.offset, offset);
  const target = new Target().open();
  target.step({ step: 'records', records: [Buffer.from('same')], instances: [instance], offsets: [offset] });
  const completion = target.addState(encodedState(source));
  t.throws(() => target.step(completion), MISSING);
});
