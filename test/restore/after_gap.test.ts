/** Rebuilds a Paxos group whose log has a gap, as a recovery does. */

import { Readable } from 'node:stream';
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../src/ts/common/queue_api/feature_levels.js';
import { assert } from '../../src/ts/errors.js';
import { NO_BALLOT } from '../../src/ts/paxos/core/ballot.js';
import { batchValue } from '../../src/ts/paxos/core/value.js';
import { commandsIn } from '../../src/ts/paxos/driver/recovery.js';
import { encodeLevelRecord, LeveledStateMachine } from '../../src/ts/paxos/features/levels.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { Rebuilder } from '../../src/ts/restore/rebuild.js';
import { asOneOfSeveralStores, newClusterId, serveTarget } from '../../src/ts/restore/target.js';
import { encodeCatalogCommand } from '../../src/ts/store/cluster/catalog/state/feature.js';
import { durableSourcesOf } from '../../src/ts/store/features/outbox/state/feature.js';
import { encodeAdd, encodeCursors, encodeRelease } from '../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../src/ts/store/host/state/state_machine.js';
import { encodeDelay } from '../../src/ts/store/numbered/delayed/command.js';
import { START_MS, TestQueue } from '../store/named/replicated/leases/fixture.js';
import { queueItem } from '../support/items.js';

const request = (text: string): Uint8Array => encode('AddRequest', { queue_id: 0, items: [queueItem(text)] });
const add = (text: string): Uint8Array[] => encodeAdd(START_MS, request(text));

/** Leaves out the command at the index `lost`, and loads the result as a starting replica does. */
async function recoverWithout(lost: number, commands: readonly Uint8Array[][]) {
  const target = serveTarget({ data: 'unused', cluster_id: newClusterId(START_MS), peers: [], self: null });
  const values = commands.filter((_, index) => index !== lost).map((parts) => batchValue(NO_BALLOT, [parts]));
  const image = { group: 0, checkpoint: null, values: Readable.from(values), additions_after: lost, has_gap: true };
  const log = new Map<number, Uint8Array>();
  const rebuilt = await new Rebuilder(target).rebuild(image, (instance, value) => void log.set(instance, value));
  assert(rebuilt !== null, 'the group belongs to the target');
  const store = new StoreStateMachine(target.identity.groups);
  const machine = new LeveledStateMachine(store, target.identity.groups, FEATURE_LEVEL_MAX);
  machine.restore(0, Buffer.concat(rebuilt.state), Buffer.concat(rebuilt.retention));
  for (const [instance, value] of log) machine.reindex(0, instance, commandsIn(value));
  machine.restored(0);
  const { index, cursors } = store.ensureQueue(0);
  const items: number[] = [];
  for (let item = index.first; item !== null; item = index.after(item.cursor)) items.push(item.cursor);
  const { partitions, delayed, catalog } = store.features(0);
  const messages = [...partitions.values()].flatMap((partition) => [...partition.messages.from(0)]);
  const textOf = ({ instance, offset, length }: (typeof messages)[number]): string =>
    Buffer.from(log.get(instance) ?? []).toString('utf8', offset, offset + length);
  const ids = new Map(messages.map((ref) => [textOf(ref), ref.id]));
  return { items, prev: cursors.of(1).prev, delayed, catalog, ids, partitions };
}

const commandsOf = ({ replica }: TestQueue): Uint8Array[][] => replica.log.map((bytes) => [bytes]);

test('survives the acknowledgement of more items than the log has', async (t) => {
  const acknowledge = encodeCursors([{ queue_id: 0, consumer_group: 1, prev: 3 }]);
  const { items, prev } = await recoverWithout(1, [add('a'), add('lost'), add('c'), acknowledge]);
  t.is(items.length, 2);
  t.true(prev < 1);
});

test('an item after a gap does not get the cursor of a lost one', async (t) => {
  const { items } = await recoverWithout(1, [add('a'), add('lost'), add('c')]);
  t.deepEqual(
    items.map((cursor) => (cursor > 3 ? 'new' : cursor)),
    [1, 'new'],
  );
});

test('a message after a gap does not get the id of a lost one', async (t) => {
  const queue = new TestQueue();
  const [first, ...others] = ['a', 'lost', 'c'].flatMap((body) => queue.send([body]).ids);
  const { ids } = await recoverWithout(2, commandsOf(queue));
  t.is(ids.get('a'), first);
  t.true((ids.get('c') ?? 0) > Math.max(...others));
});

test('keeps a message that fitted only because of a lost acknowledgement, and stores a resend once', async (t) => {
  const queue = new TestQueue({ max_bytes: 6 });
  queue.send(['first']);
  queue.ack(queue.receive());
  const lost = queue.replica.log.length - 1;
  for (const body of ['later', 'again']) queue.send([{ body, dedup_id: 'x' }]);
  const { ids } = await recoverWithout(lost, commandsOf(queue));
  t.deepEqual([...ids.keys()], ['first', 'later']);
});

test('the release of a lost delayed item does not remove the next one', async (t) => {
  const delay = (text: string): Uint8Array[] => {
    const items = [{ due_ms: START_MS, sequence: 0, item: Buffer.from(text) }];
    return encodeDelay({ time_ms: START_MS, queue_id: 0, producer: null, settled_below: 0, items });
  };
  const release = encodeRelease(START_MS, [1], request('lost'));
  const { delayed } = await recoverWithout(0, [delay('lost'), delay('kept'), release]);
  t.deepEqual(
    Array.from(delayed.all(), ({ item }) => Buffer.from(item).toString()),
    ['kept'],
  );
});

test('applies the changes of keys that follow a lost change, but not one that the catalog refused', async (t) => {
  const put = (id: string, based_on: number): Uint8Array[] =>
    encodeCatalogCommand({ based_on, key_change: { key: { id }, cluster_id: 1, revision: based_on + 1 } });
  const { catalog } = await recoverWithout(1, [put('a', 0), put('lost', 1), put('c', 2), put('refused', 2)]);
  t.deepEqual(
    ['a', 'lost', 'c', 'refused'].filter((id) => catalog.keys.get(id) !== undefined),
    ['a', 'c'],
  );
});

test('the messages of a durable source after a gap are stored, and its number hides none of the lost ones', async (t) => {
  const queue = new TestQueue();
  for (const [at, body] of ['a', 'lost', 'c'].entries()) {
    const durable_source = { id: 'db', previous_sequence: at, last_sequence: at + 1 };
    queue.send([{ body, sequence: at + 1 }], { durable_source });
  }
  const { ids, partitions } = await recoverWithout(2, commandsOf(queue));
  t.deepEqual([...ids.keys()], ['a', 'c']);
  t.deepEqual(
    [...partitions.values()].flatMap((each) => [...durableSourcesOf(each).sequences]),
    [['db', 1]],
  );
});

test('one store of several gets a warning if its feature level rises, or if it is paused', async (t) => {
  const alone = serveTarget({ data: 'unused', cluster_id: newClusterId(START_MS), peers: [], self: 'localhost:1' });
  const target = asOneOfSeveralStores(alone, { cluster: 'c0', store_id: 2, generation: alone.cluster_id });
  const warningsAt = async (level: number, paused = false): Promise<string> => {
    const rebuilder = new Rebuilder({ ...target, paused });
    for (let group = 0; group < target.identity.groups; group += 1) {
      const values = Readable.from([batchValue(NO_BALLOT, [[encodeLevelRecord(level)]])]);
      await rebuilder.rebuild({ group, checkpoint: null, values });
    }
    return rebuilder.finish().warnings.join();
  };
  t.regex(await warningsAt(4), /rises from feature level 4.*migrate PostgreSQL's schema.*spawned children/);
  t.is(await warningsAt(FEATURE_LEVEL_MAX), '');
  t.regex(await warningsAt(FEATURE_LEVEL_MAX, true), /paused.json cannot list it/);
});
