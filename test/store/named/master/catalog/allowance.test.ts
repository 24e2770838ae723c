/** How much changes may write while the disks are full. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { GroupEntry, Init, QueueEntry } from '../../../../../src/ts/protocol/messages.js';
import { EntryState } from '../../../../../src/ts/protocol/queues/methods.js';
import { FullDiskAllowance } from '../../../../../src/ts/store/cluster/catalog/master/allowance.js';

const ALLOWANCE_BYTES = 1024 * 1024;
const FULL = { message: /the disks of the store are full/ };

const queueWith = (...groups: Init<GroupEntry>[]) => complete('QueueEntry', { name: 'jobs', groups });
const RUNNING = { group_id: 1 };
const PAUSED = { group_id: 1, paused: true };

/** An allowance that is used up, and its disk. */
function usedUp() {
  const disk = { has_space: false };
  const allowance = new FullDiskAllowance(() => disk.has_space);
  allowance.require(ALLOWANCE_BYTES);
  return { disk, allowance };
}

test('a full disk admits exactly its allowance', (t) => {
  t.false(usedUp().allowance.take(1));
});

test('a write of any size fits while the disks have space, and is not counted', (t) => {
  const { disk, allowance } = usedUp();
  disk.has_space = true;
  t.true(allowance.take(2 * ALLOWANCE_BYTES));
  disk.has_space = false;
  t.true(allowance.take(ALLOWANCE_BYTES));
});

test('a change of a queue that finds space renews the allowance', (t) => {
  const { disk, allowance } = usedUp();
  disk.has_space = true;
  allowance.requireFor(undefined, queueWith());
  disk.has_space = false;
  t.true(allowance.take(ALLOWANCE_BYTES));
});

const DRAINING: Record<string, [before: QueueEntry, after: QueueEntry]> = {
  'the deletion of a queue': [queueWith(), { ...queueWith(), state: EntryState.DELETING }],
  'the deletion of a group': [queueWith(RUNNING), queueWith()],
  'the replacement of a group': [queueWith(RUNNING), queueWith({ group_id: 2 })],
  'the end of a pause': [queueWith(PAUSED), queueWith(RUNNING)],
};

for (const [change, [before, after]] of Object.entries(DRAINING)) {
  test(`${change} needs no allowance`, (t) => {
    t.notThrows(() => usedUp().allowance.requireFor(before, after));
  });
}

const COUNTED: Record<string, [before: QueueEntry | undefined, after: QueueEntry]> = {
  'a new queue': [undefined, queueWith()],
  'a new group': [queueWith(RUNNING), queueWith(RUNNING, { group_id: 2 })],
  'a pause': [queueWith(RUNNING), queueWith(PAUSED)],
  'a change that leaves a group paused': [queueWith(PAUSED), queueWith(PAUSED)],
};

for (const [change, [before, after]] of Object.entries(COUNTED)) {
  test(`${change} is refused once the allowance is used up`, (t) => {
    t.throws(() => usedUp().allowance.requireFor(before, after), FULL);
  });
}
