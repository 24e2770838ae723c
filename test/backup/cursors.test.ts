/** Tests the cursors of pubs across restores. */

import { Readable } from 'node:stream';
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../src/ts/common/queue_api/feature_levels.js';
import { assert } from '../../src/ts/errors.js';
import { NO_BALLOT } from '../../src/ts/paxos/core/ballot.js';
import { batchValue } from '../../src/ts/paxos/core/value.js';
import { commandsIn } from '../../src/ts/paxos/driver/recovery.js';
import { LeveledStateMachine } from '../../src/ts/paxos/features/levels.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { type GroupImage, Rebuilder } from '../../src/ts/restore/rebuild.js';
import { counterRaiser, newClusterId, serveTarget } from '../../src/ts/restore/target.js';
import { encodeAdd, encodeCursors } from '../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../src/ts/store/host/state/state_machine.js';
import { queueItem } from '../support/items.js';
import { like } from '../support/like.js';

const NOW_MS = 1_900_000_000_000;

const add = (text: string): Uint8Array[] =>
  encodeAdd(NOW_MS, encode('AddRequest', { queue_id: 0, items: [queueItem(text)] }));
const acknowledge = (prev: number): Uint8Array[] => encodeCursors([{ queue_id: 0, consumer_group: 1, prev }]);
const valuesOf = (...commands: Uint8Array[][]): Uint8Array[] => commands.map((parts) => batchValue(NO_BALLOT, [parts]));

/** Rebuilds Paxos group 0, and loads the result as a starting replica does. */
async function restore(checkpoint: GroupImage['checkpoint'], values: Uint8Array[], additions_after?: number) {
  const target = serveTarget({ data: 'unused', cluster_id: newClusterId(NOW_MS), peers: [], self: null });
  const log = new Map<number, Uint8Array>();
  const image = { group: 0, checkpoint, values: Readable.from(values), additions_after };
  const rebuilt = await new Rebuilder(target).rebuild(image, (instance, value) => void log.set(instance, value));
  assert(rebuilt !== null, 'the group belongs to the target');
  const [state, retention] = [Buffer.concat(rebuilt.state), Buffer.concat(rebuilt.retention)];
  const store = new StoreStateMachine(target.identity.groups);
  const machine = new LeveledStateMachine(store, target.identity.groups, FEATURE_LEVEL_MAX);
  machine.restore(0, state, retention);
  for (const [instance, value] of log) machine.reindex(0, instance, commandsIn(value));
  machine.restored(0);
  const { index, cursors } = store.ensureQueue(0);
  const items: number[] = [];
  for (let item = index.first; item !== null; item = index.after(item.cursor)) items.push(item.cursor);
  return { checkpoint: { ...rebuilt, state, retention }, log: [...log.values()], items, prev: cursors.of(1).prev };
}

test('an acknowledgement after the first cut is left out, and an item after it is kept', async (t) => {
  const restored = await restore(null, valuesOf(add('a'), acknowledge(1), add('b'), acknowledge(2), add('c')), 2);
  like(t, restored, { items: [1, 2, 3], prev: 1 });
});

test('the restored log lacks instance 1, so that a joining replica gets the checkpoint and not the old values', async (t) => {
  const { checkpoint } = await restore(null, valuesOf(add('a')));
  like(t, checkpoint, { first_needed: 2, first_retained: 2, instance: 2 });
});

test('retained items keep their cursors on both sides of the gaps that several restores leave', async (t) => {
  const raise = counterRaiser(newClusterId(NOW_MS));
  const first = await restore(null, valuesOf(add('a')));
  const second = await restore(first.checkpoint, first.log);
  const third = await restore(second.checkpoint, [...second.log, ...valuesOf(add('b'), add('c'))]);
  const fourth = await restore(third.checkpoint, [...third.log, ...valuesOf(add('d'))]);
  const b = raise(raise(1)) + 1;
  t.deepEqual(fourth.items, [1, b, b + 1, raise(b + 1) + 1]);
});

test('a later restore of the same backup starts above all that the earlier one can have issued', (t) => {
  const [earlier = 0, later = 0] = [NOW_MS, NOW_MS + 1_000].map((now_ms) => counterRaiser(newClusterId(now_ms))(5));
  t.true(earlier > 2 ** 32 && later - earlier > 1_000_000);
});
