/** Tests which bytes pass as a value when a peer sends them, and when they are applied. */
import test from 'ava';
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { batchValue, commandsOf, isAcceptable, membershipOf, noopValue } from '../../../src/ts/paxos/core/value.js';
import { membersEntryAt } from './probe.js';

const BATCH = batchValue(NO_BALLOT, [[Buffer.from('first')], [Buffer.from('second')]]);
/** The offsets of the header's fields. */
const [KIND, VERSION, COUNT] = [0, 1, 4];

function changed(value: Uint8Array, offset: number, ...bytes: number[]): Uint8Array {
  const copy = value.slice();
  copy.set(bytes, offset);
  return copy;
}

test('accepts a no-op, a batch and a batch of empty commands', (t) => {
  for (const value of [noopValue(NO_BALLOT), BATCH, batchValue(NO_BALLOT, [[], []])]) t.true(isAcceptable(value));
});

const MALFORMED: Record<string, Uint8Array> = {
  'is empty': new Uint8Array(),
  'is of an unknown kind and shorter than a header': changed(BATCH, KIND, 3).subarray(0, 15),
  'lacks its last byte': BATCH.subarray(0, -1),
  'has a trailing byte': Uint8Array.of(...BATCH, 0),
  'claims four billion commands': changed(BATCH, COUNT, 255, 255, 255, 255),
};

for (const [name, value] of Object.entries(MALFORMED)) {
  test(`a value that ${name} is neither accepted nor applied`, (t) => {
    t.false(isAcceptable(value));
    t.throws(() => commandsOf(value), { code: 'LOG_CORRUPT' });
  });
}

/** The bodies are not valid in any known format. */
const OF_NEWER_RELEASES: Record<string, Uint8Array> = {
  'a value of an unknown kind': changed(BATCH, KIND, 3).subarray(0, -1),
  'a batch of an unknown version': changed(BATCH, VERSION, 2).subarray(0, -1),
  'a membership value of an unknown version': changed(membersEntryAt(1, 0, [1]).value, VERSION, 2).subarray(0, -1),
};

for (const [name, value] of Object.entries(OF_NEWER_RELEASES)) {
  test(`${name} is accepted, changes no members, and stops the replica when it is applied`, (t) => {
    t.true(isAcceptable(value));
    t.is(membershipOf(value), null);
    t.throws(() => commandsOf(value), { code: 'LOG_FORMAT' });
  });
}
