/**
 * Tests the membership of a Paxos group. A configuration lists the members, and takes effect MEMBERS_DELAY instances
 * after the instance at which it was chosen.
 */
import test from 'ava';
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { MEMBERS_DELAY, Members } from '../../../src/ts/paxos/core/members.js';
import { isValidMembership, type Member } from '../../../src/ts/paxos/core/members_codec.js';
import { commandsOf, isAcceptable, membershipOf, membersValue } from '../../../src/ts/paxos/core/value.js';
import { fc } from '../../support/seeded.js';
import { configurationOf, memberOf, valueAt } from './probe.js';

const voters = (...ids: readonly number[]): Member[] => ids.map((id) => ({ ...memberOf(id), role: 'voter' }));
const among =
  (...ids: readonly number[]) =>
  (id: number): boolean =>
    ids.includes(id);

/** Initial members 1, 2 and 3, with a change to 1, 2 and 4 chosen at instance 10. */
function replaced(): Members {
  const members = new Members(1, [configurationOf([1, 2, 3])]);
  members.learn(10, { based_on: 0, next_id: 5, members: voters(1, 2, 4) });
  return members;
}

const member = fc.record({
  role: fc.constantFrom('voter' as const, 'learner' as const),
  incarnation: fc
    .bigInt({ min: 0n, max: 2n ** 64n - 1n })
    .map((incarnation) => incarnation.toString(16).padStart(16, '0')),
  host: fc.string({ maxLength: 60 }),
  port: fc.nat({ max: 65_535 }),
  site: fc.string({ unit: 'grapheme', maxLength: 20 }),
});

test('a membership value survives encoding and decoding', (t) => {
  fc.assert(
    fc.property(fc.array(member, { minLength: 1, maxLength: 9 }), fc.nat(), (list, based_on) => {
      const members = list.map((each, index) => ({ id: index + 1, ...each, role: index === 0 ? 'voter' : each.role }));
      const membership = { based_on, next_id: members.length + 1, members };
      const value = membersValue(NO_BALLOT, membership);
      t.deepEqual(membershipOf(value), membership);
      t.true(isAcceptable(value));
      t.deepEqual(commandsOf(value), []);
    }),
  );
});

test('rejects malformed and invalid membership values', (t) => {
  const membership = { based_on: 0, next_id: 4, members: voters(1, 2, 3) };
  const value = membersValue(NO_BALLOT, membership);
  const invalid = [
    value.subarray(0, value.length - 1),
    value.subarray(0, 20),
    Uint8Array.from([...value, 0]),
    membersValue(NO_BALLOT, { ...membership, next_id: 3 }),
    membersValue(NO_BALLOT, { ...membership, members: voters(1, 1) }),
    membersValue(NO_BALLOT, { ...membership, members: [{ ...memberOf(1), role: 'learner' }] }),
    membersValue(NO_BALLOT, { ...membership, members: [] }),
  ];
  for (const bytes of invalid) {
    t.false(isAcceptable(bytes));
    t.throws(() => membershipOf(bytes), { code: 'LOG_CORRUPT' });
  }
  t.is(membershipOf(valueAt(1, 'a')), null);
});

test('a new configuration takes effect exactly MEMBERS_DELAY instances later', (t) => {
  const members = replaced();
  const from = 10 + MEMBERS_DELAY;
  t.true(members.isQuorum(from - 1, among(1, 3)));
  t.false(members.isQuorum(from - 1, among(1, 4)));
  t.false(members.isQuorum(from, among(1, 3)));
  t.true(members.isQuorum(from, among(1, 4)));
});

test('phase 1 and leases need a majority of the old and of the new configuration during a change', (t) => {
  const members = replaced();
  t.false(members.isQuorumOfAll(20, among(1, 3)));
  t.false(members.isQuorumOfAll(20, among(1, 4)));
  t.true(members.isQuorumOfAll(20, among(1, 2)));
  t.true(members.isQuorumOfAll(20, among(1, 3, 4)));
  t.true(members.isQuorumOfAll(9 + MEMBERS_DELAY, among(1, 4)), 'the old configuration has no instances left');
  const times = new Map([
    [1, 50],
    [3, 40],
    [4, 30],
  ]);
  t.is(
    members.reachedByAll(20, (id) => times.get(id)),
    30,
  );
  times.delete(4);
  t.is(
    members.reachedByAll(20, (id) => times.get(id)),
    null,
  );
});

test('ignores a change that is not based on the current configuration', (t) => {
  const members = replaced();
  const membership = { based_on: 0, next_id: 6, members: voters(1, 2, 5) };
  t.false(members.learn(11, membership), 'two leaders, each with a change of its own');
  t.false(members.learn(200, membership));
  t.false(members.learn(11, { ...membership, based_on: 10 }), 'the previous change is not in effect yet');
  t.is(members.chosenAt(11), null);
  t.true(members.learn(10 + MEMBERS_DELAY, { ...membership, based_on: 10 }));
  t.is(members.newest.chosen_at, 10 + MEMBERS_DELAY);
});

test('learners receive messages but do not count towards a quorum', (t) => {
  const members = new Members(1, [configurationOf([1, 2])]);
  members.learn(1, { based_on: 0, next_id: 4, members: [...voters(1, 2), { ...memberOf(3), role: 'learner' }] });
  t.false(members.isQuorum(100, among(1, 3)));
  t.false(members.isVoter(100, 3));
  t.deepEqual(members.others, [2, 3]);
  t.deepEqual(members.voters, [1, 2]);
});

test('an id is excluded if it was used and is in no current or later configuration', (t) => {
  const members = replaced();
  t.false(members.isExcluded(20, 3));
  t.true(members.isExcluded(9 + MEMBERS_DELAY, 3));
  t.false(members.isExcluded(9 + MEMBERS_DELAY, 4));
  t.false(members.isExcluded(9 + MEMBERS_DELAY, 5));
});

test('drops a configuration once all its instances are applied', (t) => {
  const members = replaced();
  members.forget(8 + MEMBERS_DELAY);
  t.is(members.list.length, 2);
  members.forget(9 + MEMBERS_DELAY);
  t.deepEqual(
    members.list.map(({ from }) => from),
    [10 + MEMBERS_DELAY],
  );
  t.deepEqual(members.others, [2, 4]);
});

const LONGEST_TEXT = `${'é'.repeat(127)}x`;
const LARGEST: Member = {
  id: 1,
  role: 'voter',
  incarnation: 'f'.repeat(16),
  host: LONGEST_TEXT,
  port: 65_535,
  site: LONGEST_TEXT.toUpperCase(),
};

test('a member with the largest fields survives encoding and decoding', (t) => {
  const membership = { based_on: 2 ** 40, next_id: 3, members: [LARGEST, ...voters(2)] };
  t.deepEqual(membershipOf(membersValue(NO_BALLOT, membership)), membership);
});

test('a member is invalid if one of its fields does not fit', (t) => {
  for (const field of [{ id: 0 }, { port: 65_536 }, { host: `${LONGEST_TEXT}x` }, { site: `${LONGEST_TEXT}x` }]) {
    t.false(isValidMembership({ next_id: 2, members: [{ ...LARGEST, ...field }] }), Object.keys(field).join());
  }
});

test('rejects a membership value that is cut off anywhere', (t) => {
  const value = membersValue(NO_BALLOT, { based_on: 0, next_id: 3, members: voters(1, 2) });
  for (let length = 2; length < value.length; length += 1) {
    t.throws(() => membershipOf(value.slice(0, length)), { code: 'LOG_CORRUPT' }, `${length} bytes`);
  }
});

test('the list of configurations stays the same object until one is dropped, so callers can skip a comparison', (t) => {
  const members = replaced();
  const { list } = members;
  members.forget(20);
  t.is(members.list, list);
});

test('the oldest configuration that is left also counts for earlier instances', (t) => {
  const members = replaced();
  members.forget(9 + MEMBERS_DELAY);
  t.true(members.isQuorum(1, among(1, 4)));
});

test('a group needs a configuration', (t) => {
  t.throws(() => new Members(1, []), { message: /must have a configuration/ });
});
