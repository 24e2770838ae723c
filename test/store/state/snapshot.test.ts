/**
 * Applies random command histories to a state machine, and checks that a checkpoint restores the same state. A
 * checkpoint has two parts: the snapshot is the replicated state, and the retention record lists the items that one
 * replica still keeps.
 */
import { readFileSync } from 'node:fs';
import test from 'ava';
import type { Command } from '../../../src/ts/paxos/replicated_log.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { INITIAL_STORE_LIST } from '../../../src/ts/protocol/store_list.js';
import { Catalog } from '../../../src/ts/store/cluster/catalog/state/state.js';
import { ChangeRecords } from '../../../src/ts/store/host/changes/records.js';
import { GroupPartitions } from '../../../src/ts/store/host/partitions/state.js';
import { encodeAdd, encodeCursors, encodeRelease } from '../../../src/ts/store/host/state/command.js';
import { decodeRetention, decodeSnapshot } from '../../../src/ts/store/host/state/snapshot.js';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import { encodeBury, encodeDrop } from '../../../src/ts/store/numbered/dead_letters/command.js';
import { GroupDeadLetters } from '../../../src/ts/store/numbered/dead_letters/state.js';
import { encodeDelay } from '../../../src/ts/store/numbered/delayed/command.js';
import { GroupDelayed } from '../../../src/ts/store/numbered/delayed/state.js';
import { encodeFence } from '../../../src/ts/store/numbered/fences/command.js';
import { GroupFences } from '../../../src/ts/store/numbered/fences/state.js';
import { encodeProgress } from '../../../src/ts/store/numbered/progress/command.js';
import { GroupProgress } from '../../../src/ts/store/numbered/progress/state.js';
import type { QueueIndex } from '../../../src/ts/store/numbered/queue/queue_index.js';
import { GroupAudits } from '../../../src/ts/store/numbered/reconciliation/audits.js';
import { encodeAudit } from '../../../src/ts/store/numbered/reconciliation/command.js';
import { NO_MARK } from '../../../src/ts/store/numbered/reconciliation/consumer_ledger.js';
import type { QueueLedger } from '../../../src/ts/store/numbered/reconciliation/queue_ledger.js';
import { encodeReplay } from '../../../src/ts/store/numbered/replay/command.js';
import { GroupReplays } from '../../../src/ts/store/numbered/replay/state.js';
import { CURSOR_NONE } from '../../../src/ts/store/shared/cursor.js';
import { GroupSequences } from '../../../src/ts/store/shared/producer_sequences.js';
import { decodeSections, encodeSections } from '../../../src/ts/store/shared/sections.js';
import { fc } from '../../support/seeded.js';
import { IS_SOAK } from '../../support/tiers.js';
import { entriesAfter } from '../index_entries.js';
import { addBody, STORE_ID, TOPIC_ID, testItem } from '../requests.js';
import { trimAll } from '../trim_all.js';

const GROUPS = 2;
const GROUP = 1;
/** The queues of Paxos group `GROUP`. */
const QUEUES = [1, 3, 5, 7];
const CONSUMER_GROUPS = [1, 2, 64];
/** The consumer groups configured for every queue except the last, which has none. */
const CONFIGURED = [1, 2];
/** Size of the header before the commands in a value. */
const VALUE_HEAD_BYTES = 20;

/** One generated command. `share` gives a cursor as a fraction of the items that exist at that point. */
type Step =
  | { readonly type: 'add'; readonly queue: number; readonly items: number }
  | { readonly type: 'audit' }
  | { readonly type: 'bury'; readonly queue: number; readonly cursor: number }
  | { readonly type: 'drop'; readonly letter: number }
  | { readonly type: 'delay'; readonly queue: number; readonly due: readonly number[] }
  | { readonly type: 'release'; readonly queue: number; readonly numbers: readonly number[] }
  | {
      readonly type: 'sequenced add';
      readonly queue: number;
      readonly producer: bigint;
      readonly first: number;
      readonly items: number;
      // `settled_below` is a producer's promise never to resend a lower sequence number to the queue.
      readonly settled_below: number;
    }
  | { readonly type: 'replay'; readonly queue: number; readonly identity: string; readonly share: number }
  | {
      readonly type: 'acknowledge';
      readonly queues: readonly number[];
      readonly consumer_groups: readonly number[];
      readonly share: number;
    };

const queue = fc.constantFrom(...QUEUES);
const command_step: fc.Arbitrary<Step> = fc.oneof(
  fc.record({ type: fc.constant('add' as const), queue, items: fc.nat(4) }),
  fc.record({ type: fc.constant('audit' as const) }),
  fc.record({ type: fc.constant('bury' as const), queue, cursor: fc.integer({ min: 1, max: 3 }) }),
  fc.record({ type: fc.constant('drop' as const), letter: fc.integer({ min: 1, max: 4 }) }),
  fc.record({
    type: fc.constant('delay' as const),
    queue,
    due: fc.array(fc.integer({ min: 1, max: 5 }), { minLength: 1, maxLength: 3 }),
  }),
  fc.record({
    type: fc.constant('release' as const),
    queue,
    numbers: fc.uniqueArray(fc.integer({ min: 1, max: 6 }), { minLength: 1, maxLength: 3 }),
  }),
  fc.record({
    type: fc.constant('sequenced add' as const),
    queue,
    producer: fc.constantFrom(1n, 2n),
    first: fc.integer({ min: 1, max: 6 }),
    items: fc.integer({ min: 1, max: 3 }),
    settled_below: fc.nat(4),
  }),
  fc.record({
    type: fc.constant('replay' as const),
    queue,
    identity: fc.constantFrom('', 'one', 'two'),
    share: fc.constantFrom(0, 0.5),
  }),
  fc.record({
    type: fc.constant('acknowledge' as const),
    queues: fc.constantFrom([1], [3], [1, 3, 5], QUEUES),
    consumer_groups: fc.constantFrom(CONFIGURED, CONFIGURED, [1], [64]),
    share: fc.nat(100).map((percent) => percent / 100),
  }),
);
/** A list of steps, each either the commands of one instance or a trim. */
const history = fc.array(
  fc.oneof({ weight: 3, arbitrary: fc.array(command_step, { maxLength: 4 }) }, fc.constant('trim' as const)),
  { maxLength: 30 },
);
type History = typeof history extends fc.Arbitrary<infer T> ? T : never;

/** Encodes the commands of one instance, with consecutive offsets in its value. */
function commandsOf(steps: readonly Step[], last_cursor: number): Command[] {
  const commands: Command[] = [];
  let offset = VALUE_HEAD_BYTES;
  let items = last_cursor;
  for (const step of steps) {
    const bytes = Buffer.concat(encodedStep(step, items));
    if (step.type === 'add') items += step.items;
    commands.push({ bytes, offset });
    offset += bytes.length;
  }
  return commands;
}

function encodedStep(step: Step, items: number): Uint8Array[] {
  switch (step.type) {
    case 'add':
      return addOf(step.queue, step.items);
    case 'sequenced add':
      return sequencedAdd(step);
    case 'bury': {
      const letter = { queue_id: step.queue, cursor: step.cursor, consumer_group: 1, pub_id: 1, attempts: 2 };
      return encodeBury(items, [{ ...letter, reason: 'no', item: Buffer.from('item') }]);
    }
    case 'drop':
      return encodeDrop([step.letter]);
    case 'delay': {
      const delayed = step.due.map((due_ms) => ({ due_ms, sequence: 0, item: Buffer.from(`due ${due_ms}`) }));
      return encodeDelay({ time_ms: 1, queue_id: step.queue, producer: null, settled_below: 0, items: delayed });
    }
    case 'release': {
      const released = step.numbers.map((number) => testItem(`item ${number}`));
      return encodeRelease(1, step.numbers, addBody(step.queue, released));
    }
    case 'audit':
      return encodeAudit(0, []);
    case 'replay': {
      const target = Math.floor(step.share * items);
      // A replay restarts the digest of the delivered items. `point` is the digest from which it restarts, and `epoch`
      // numbers these restarts.
      const point = { items: target, a: 5, b: -5 };
      const entry = { queue_id: step.queue, consumer_group: 1, target, through: items, epoch: 2 + (items % 3), point };
      return encodeReplay(step.identity, [entry]);
    }
    case 'acknowledge':
      return acknowledgement(step, items);
  }
}

function addOf(queue_id: number, items: number): Uint8Array[] {
  return encodeAdd(
    1,
    addBody(
      queue_id,
      Array.from({ length: items }, (_, i) => testItem('x'.repeat(i))),
    ),
  );
}

function sequencedAdd({ queue, producer, first, items, settled_below }: Step & { type: 'sequenced add' }) {
  const body = encode('AddRequest', {
    topic_id: TOPIC_ID,
    store_id: STORE_ID,
    queue_id: queue,
    items: Array.from({ length: items }, (_, i) => testItem('y'.repeat(first + i))),
    producer_id: producer,
    sequence_runs: [{ first: BigInt(first), items }],
    settled_below: BigInt(settled_below),
  });
  return encodeAdd(1, body, true);
}

function acknowledgement(step: Step & { type: 'acknowledge' }, items: number): Uint8Array[] {
  const prev = Math.floor(step.share * items);
  const { queues, consumer_groups } = step;
  // A master would send the real digest and counters of the delivered items as `mark`. Any numbers work for this test.
  const counters = { ...NO_MARK.counters, delivered: prev, unaccounted: prev };
  const mark = { epoch: 1 + (prev % 2), cursor: prev, items: prev, a: -prev, b: 7, counters };
  return encodeCursors(
    queues.flatMap((queue_id) => consumer_groups.map((consumer_group) => ({ queue_id, consumer_group, prev, mark }))),
  );
}

function trim(machine: StoreStateMachine): void {
  trimAll(machine, (queue_id) => (queue_id === 7 ? [] : CONFIGURED));
}

/** All observable state of the Paxos group. */
function observe(machine: StoreStateMachine): unknown {
  return {
    last_cursor: machine.lastCursor(GROUP),
    first_needed: machine.firstNeeded(GROUP),
    letters: [...machine.features(GROUP).dead_letters.all()],
    delayed: [...machine.features(GROUP).delayed.all()].map((each) => ({
      ...each,
      item: Buffer.from(each.item).toString(),
    })),
    next_due_ms: machine.features(GROUP).delayed.next_due_ms,
    queues: QUEUES.map((queue_id) => {
      const { group, index, cursors, ledger, added_items, added_bytes } = machine.ensureQueue(queue_id);
      const { items, lastCursor, first, firstCursor } = index;
      const entries = entriesAfter(index);
      const lag = index.countAfter(machine.lastCursor(GROUP) / 2);
      const positions = CONSUMER_GROUPS.map((consumer_group) => cursors.of(consumer_group));
      const counts = {
        group,
        items,
        lastCursor,
        first,
        firstCursor,
        entries,
        lag,
        positions,
        added_items,
        added_bytes,
      };
      return { ...counts, ...digestsOf(ledger, index, machine.lastCursor(GROUP)) };
    }),
  };
}

/** The digest at each cursor where it is known, and the first mismatch in the index, if any. */
function digestsOf(ledger: QueueLedger, index: QueueIndex, last_cursor: number): object {
  if (!Number.isFinite(ledger.known_from)) return { digests: null };
  const cursors = Array.from({ length: last_cursor + 1 }, (_, cursor) => cursor);
  const digests = cursors
    .filter((cursor) => cursor >= (index.firstCursor ?? index.lastCursor))
    .map((cursor) => ledger.digestAt(cursor));
  const mismatches = Array.from({ length: index.chunks }, (_, chunk) => index.verifyChunk(chunk, ledger.appended));
  return { digests, mismatch: mismatches.find((mismatch) => mismatch !== null) ?? null };
}

function snapshotOf(machine: StoreStateMachine): string {
  return Buffer.concat(machine.snapshot(GROUP)).toString('hex');
}

function retentionOf(machine: StoreStateMachine): Buffer {
  return Buffer.concat(machine.retention(GROUP));
}

/** A state machine and the instances that it has applied. */
class Run {
  readonly machine = new StoreStateMachine(GROUPS);
  readonly instances: Command[][] = [];

  play(steps: History, trims: boolean): void {
    for (const step of steps) {
      if (step !== 'trim') this.apply(commandsOf(step, this.machine.lastCursor(GROUP)));
      else if (trims) trim(this.machine);
    }
  }

  apply(commands: Command[]): void {
    this.instances.push(commands);
    this.machine.apply(GROUP, this.instances.length, commands);
  }
}

/** Restores a new state machine from a checkpoint of the given run. */
function restored({ machine, instances }: Run): Run {
  const run = new Run();
  run.instances.push(...instances);
  run.machine.restore(GROUP, Buffer.concat(machine.snapshot(GROUP)), retentionOf(machine));
  for (let instance = machine.firstNeeded(GROUP); instance <= instances.length; instance += 1) {
    run.machine.reindex(GROUP, instance, instances[instance - 1] ?? []);
  }
  run.machine.restored(GROUP);
  return run;
}

test('a state machine restored from a checkpoint equals one that applied every command', (t) => {
  let partly_trimmed = 0;
  let audited = 0;
  let with_duplicates = 0;
  let with_delayed = 0;
  fc.assert(
    fc.property(history, history, (before, after) => {
      const whole = new Run();
      whole.play(before, true);
      if (whole.machine.features(GROUP).delayed.count > 0) with_delayed += 1;
      const { first } = decodeRetention(retentionOf(whole.machine));
      if (first !== null && first.cursor > 1) partly_trimmed += 1;
      // The section `left_out` lists the duplicates, which are in the log but were not appended to a queue.
      if (sectionsOf(retentionOf(whole.machine)).has('left_out')) with_duplicates += 1;
      const second = restored(whole);
      t.deepEqual(observe(second.machine), observe(whole.machine));
      for (const { index, ledger } of second.machine.queues()) {
        if (!Number.isFinite(ledger.known_from)) continue;
        for (let i = 0; i < index.chunks; i += 1) t.is(index.verifyChunk(i, ledger.appended), null);
        if (index.items > 0) audited += 1;
      }
      for (const run of [whole, second]) run.play(after, true);
      t.deepEqual(observe(second.machine), observe(whole.machine));
      t.is(snapshotOf(second.machine), snapshotOf(whole.machine));
      t.deepEqual(retentionOf(second.machine), retentionOf(whole.machine));
    }),
    { numRuns: IS_SOAK ? 3_000 : 400 },
  );
  const cases_min = IS_SOAK ? 10 : 2;
  t.true(with_delayed > cases_min, `${with_delayed} histories with delayed items`);
  t.true(with_duplicates > cases_min, `${with_duplicates} histories with duplicate items`);
  t.true(audited > cases_min, `${audited} queues whose digests had started`);
  t.true(partly_trimmed > cases_min, `${partly_trimmed} histories with items trimmed and items kept`);
});

test('a snapshot does not depend on local trimming or on queues that were only read', (t) => {
  fc.assert(
    fc.property(history, (steps) => {
      const [one, other] = [new Run(), new Run()];
      for (const queue_id of [7, 5]) other.machine.ensureQueue(queue_id);
      one.play(steps, true);
      other.play(steps, false);
      // A master can have acknowledgements that are not replicated yet.
      other.machine.ensureQueue(3).cursors.commit(9, { prev: 1, next: 2 });
      t.is(snapshotOf(other.machine), snapshotOf(one.machine));
    }),
    { numRuns: 100 },
  );
});

test('reindexing instances before the first needed one changes nothing', (t) => {
  fc.assert(
    fc.property(history, (steps) => {
      const whole = new Run();
      whole.play(steps, true);
      const machine = new StoreStateMachine(GROUPS);
      machine.restore(GROUP, Buffer.concat(whole.machine.snapshot(GROUP)), retentionOf(whole.machine));
      for (const [i, commands] of whole.instances.entries()) machine.reindex(GROUP, i + 1, commands);
      machine.restored(GROUP);
      t.deepEqual(observe(machine), observe(whole.machine));
    }),
    { numRuns: 100 },
  );
});

test('a restore replaces the state of one Paxos group only, and only when it finishes', (t) => {
  const run = new Run();
  run.apply(commandsOf([{ type: 'add', queue: 1, items: 3 }], 0));
  const target = new Run();
  target.apply(commandsOf([{ type: 'add', queue: 3, items: 2 }], 0));
  target.machine.apply(0, 1, [{ bytes: Buffer.concat(addOf(2, 1)), offset: 0 }]);
  const { machine } = target;
  const before = observe(machine);
  // The first attempt is abandoned before `restored`, and the second one starts over.
  for (let attempt = 0; attempt < 2; attempt += 1) {
    machine.restore(GROUP, Buffer.concat(run.machine.snapshot(GROUP)), retentionOf(run.machine));
    machine.reindex(GROUP, 1, run.instances[0] ?? []);
    t.deepEqual(observe(machine), before);
  }
  machine.restored(GROUP);
  t.is(machine.queue(3), undefined);
  t.deepEqual(observe(machine), observe(run.machine));
  t.is(machine.queue(2)?.index.items, 1);
});

test('a restore fails if the log lacks items that the checkpoint counted', (t) => {
  const run = new Run();
  for (let i = 0; i < 3; i += 1) run.apply(commandsOf([{ type: 'add', queue: 1, items: 2 }], 2 * i));
  const machine = new StoreStateMachine(GROUPS);
  machine.restore(GROUP, Buffer.concat(run.machine.snapshot(GROUP)), retentionOf(run.machine));
  machine.reindex(GROUP, 1, run.instances[0] ?? []);
  t.throws(() => machine.restored(GROUP), { code: 'LOG_CORRUPT' });
});

test('an empty Paxos group needs no log and has an empty checkpoint', (t) => {
  const machine = new StoreStateMachine(GROUPS);
  t.is(machine.firstNeeded(GROUP), Number.POSITIVE_INFINITY);
  t.is(decodeRetention(Buffer.concat(machine.retention(GROUP))).first, null);
  t.deepEqual(decodeSnapshot(Buffer.concat(machine.snapshot(GROUP))), {
    last_cursor: CURSOR_NONE,
    queues: [],
    features: {
      audits: new GroupAudits({ last_audit: 0, queues: new Map() }),
      replays: new GroupReplays(),
      sequences: new GroupSequences(),
      changes: new ChangeRecords(),
      counter_floor: { floor: 0 },
      dead_letters: new GroupDeadLetters(),
      delayed: new GroupDelayed(),
      fences: new GroupFences(),
      progress: new GroupProgress(),
      partitions: new GroupPartitions(),
      catalog: new Catalog(),
      member_list: { revision: 0, content: new Uint8Array() },
      store_list: { list: INITIAL_STORE_LIST },
      cursor_gaps: [],
      last_restore: { id: '', hold: null },
      relays: new Map(),
      last_mark: { mark_ms: 0, retirements: 0 },
    },
  });
});

test('a checkpoint preserves fences', (t) => {
  const machine = new StoreStateMachine(GROUPS);
  const fences = [{ queue_id: GROUP, consumer_group: 2, token: 2 ** 40 }];
  machine.apply(GROUP, 1, [{ bytes: Buffer.concat(encodeFence(fences)), offset: 0 }]);
  const snapshot = Buffer.concat(machine.snapshot(GROUP));
  const [retention] = machine.retention(GROUP);
  const restored = new StoreStateMachine(GROUPS);
  restored.restore(GROUP, snapshot, retention ?? Buffer.alloc(0));
  restored.restored(GROUP);
  t.deepEqual(restored.features(GROUP).fences.list(), fences);
});

test('a checkpoint preserves the progress of stopped consumers', (t) => {
  const machine = new StoreStateMachine(GROUPS);
  const finished = [
    { cursor_id: 3n, outcome: 1 },
    { cursor_id: 2n ** 40n, outcome: 3 },
  ];
  const command = Buffer.concat(encodeProgress({ queue_id: GROUP, consumer_group: 64, finished }));
  machine.apply(GROUP, 1, [{ bytes: command, offset: 0 }]);
  const { progress } = decodeSnapshot(Buffer.concat(machine.snapshot(GROUP))).features;
  t.deepEqual([progress.of(GROUP, 64), progress.of(GROUP, 1)], [finished, []]);
});

test('a checkpoint preserves the number of items that a replay skipped, until the next replay', (t) => {
  const replays = new GroupReplays();
  const record = { queue_id: GROUP, consumer_group: 1, target: 1, through: 9 };
  replays.record(record);
  replays.record({ ...record, consumer_group: 2 });
  replays.countSkipped(GROUP, 1, 8, 2);
  replays.countSkipped(GROUP, 1, 9, 4);
  const restored = GroupReplays.decode(replays.encode(), replays.encodeGaps());
  t.deepEqual([restored.skippedItems(GROUP, 1), restored.skippedItems(GROUP, 2)], [2, 0]);
  restored.record(record);
  t.is(restored.encodeGaps().length, 0);
});

test('the snapshot and the retention record have the documented byte layout', (t) => {
  const run = new Run();
  run.apply([{ bytes: Buffer.concat(addOf(7, 2)), offset: 100 }]);
  run.apply([{ bytes: Buffer.concat(addOf(1, 1)), offset: 24 }]);
  for (const [consumer_group, prev] of [
    [64, 1],
    [2, 3],
  ] as const) {
    run.apply([{ bytes: Buffer.concat(encodeCursors([{ queue_id: 1, consumer_group, prev }])), offset: 24 }]);
  }
  const whole = Buffer.concat(run.machine.snapshot(GROUP));
  t.deepEqual([whole.readUInt16LE(0), whole.readUInt16LE(2)], [2, 0], 'the version');
  const snapshot = sectionOf(whole, 'queues');
  t.deepEqual([snapshot.readUInt32LE(0), snapshot.readBigUInt64LE(4)], [2, 3n]);
  t.deepEqual([snapshot.readInt32LE(12), snapshot.readUInt32LE(16)], [1, 2], 'queue 1 with two consumer groups');
  t.deepEqual([snapshot.readBigUInt64LE(20), snapshot.readBigUInt64LE(36)], [1n, 3n]);
  t.deepEqual([snapshot.readUInt32LE(44), snapshot.readBigUInt64LE(48)], [2, 3n]);
  t.deepEqual([snapshot.readUInt32LE(56), snapshot.readBigUInt64LE(60)], [64, 1n]);
  t.deepEqual([snapshot.readInt32LE(68), snapshot.readUInt32LE(72), snapshot.length], [7, 0, 100]);
  const retention = sectionOf(Buffer.concat(run.machine.retention(GROUP)), 'items');
  t.is(retention.readUInt32LE(0), 2);
  t.deepEqual([retention.readBigUInt64LE(4), retention.readBigUInt64LE(12)], [1n, 1n], 'item 1 of instance 1');
  t.deepEqual([retention.readInt32LE(24), retention.readBigUInt64LE(28)], [1, 3n]);
  t.deepEqual([retention.readInt32LE(36), retention.readBigUInt64LE(40), retention.length], [7, 1n, 48]);
});

function sectionsOf(retention: Uint8Array): ReadonlyMap<string, Uint8Array> {
  return decodeSections(retention, 'retention', 'items', ['items', 'chains', 'left_out']);
}

/** Finds a section without using the production decoder. */
function sectionOf(bytes: Buffer, name: string): Buffer {
  let at = 8;
  for (let left = bytes.readUInt32LE(4); left > 0; left -= 1) {
    const name_end = at + 1 + bytes.readUInt8(at);
    const content = name_end + 4;
    const end = content + bytes.readUInt32LE(name_end);
    if (bytes.toString('ascii', at + 1, name_end) === name) return bytes.subarray(content, end);
    at = end;
  }
  throw new Error(`there is no section ${name}`);
}

test('restores a version 1 checkpoint', (t) => {
  const path = new URL('../../../../test/fixtures/checkpoint_v1.json', import.meta.url);
  const { snapshot, retention, instances } = JSON.parse(readFileSync(path, 'utf8'));
  const commands = instances.map((values: string[]) => {
    let offset = VALUE_HEAD_BYTES;
    return values.map((hex) => {
      const bytes = Buffer.from(hex, 'hex');
      offset += bytes.length;
      return { bytes, offset: offset - bytes.length };
    });
  });
  const whole = new Run();
  for (const instance of commands) whole.apply(instance);
  whole.machine.queue(7)?.index.trim(1, 0);
  const machine = new StoreStateMachine(GROUPS);
  machine.restore(GROUP, Buffer.from(snapshot, 'hex'), Buffer.from(retention, 'hex'));
  for (const [i, instance] of commands.entries()) machine.reindex(GROUP, i + 1, instance);
  machine.restored(GROUP);
  t.is(machine.lastCursor(GROUP), 6);
  t.deepEqual(observe(machine), observe(whole.machine));
});

test('rejects a snapshot with an unknown section', (t) => {
  const sections = new Map([
    ['queues', Buffer.alloc(12)],
    ['later', Buffer.from('more')],
    ['empty', Buffer.alloc(0)],
  ]);
  const bytes = encodeSections(sections);
  t.throws(() => decodeSnapshot(bytes), { code: 'LOG_FORMAT', message: /"later"/ });
  const known = decodeSections(bytes, 'snapshot', 'queues', ['queues', 'later', 'empty']);
  t.deepEqual([...known.keys()], ['later', 'queues'], 'sections are sorted by name and empty ones are omitted');
  t.deepEqual(encodeSections(known), bytes);
});

test('rejects truncated bytes, trailing bytes and unknown versions', (t) => {
  const run = new Run();
  run.apply(commandsOf([{ type: 'add', queue: 1, items: 3 }], 0));
  for (const [bytes, decode] of [
    [Buffer.concat(run.machine.snapshot(GROUP)), decodeSnapshot],
    [retentionOf(run.machine), decodeRetention],
  ] as const) {
    for (let length = 0; length < bytes.length; length += 1) {
      t.throws(() => decode(bytes.subarray(0, length)), { code: 'LOG_CORRUPT' });
    }
    t.throws(() => decode(Buffer.concat([bytes, Buffer.alloc(1)])), { code: 'LOG_CORRUPT' });
    bytes.writeUInt16LE(3, 0);
    t.throws(() => decode(bytes), { code: 'LOG_FORMAT', message: /version 3/ });
  }
});
