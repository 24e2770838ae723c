import test from 'ava';
import { initialConfigurationOf } from '../../src/ts/paxos/checkpoint/members_format.js';
import { lostMajorityReason } from '../../src/ts/paxos/lost_majority.js';

function isLost(voters: number, joining: readonly number[], voters_min = 0): boolean {
  const incarnations = new Map(joining.map((replica) => [replica, 'new']));
  return lostMajorityReason(initialConfigurationOf(voters, []), incarnations, voters_min) !== '';
}

test('the majority is lost once half of the voters have lost their data', (t) => {
  t.deepEqual([isLost(2, [2]), isLost(3, [1, 3]), isLost(4, [1, 2])], [true, true, true]);
  t.deepEqual([isLost(3, []), isLost(3, [1]), isLost(5, [1, 2])], [false, false, false]);
});

test('new replicas and an outdated configuration do not count as a lost majority', (t) => {
  t.false(isLost(1, [2, 3]));
  t.false(isLost(1, [1], 3));
  const two = initialConfigurationOf(2, []);
  const admitted = two.members.map((member) => ({ ...member, incarnation: 'new' }));
  t.is(lostMajorityReason({ ...two, members: admitted }, new Map([[2, 'new']]), 0), '');
});
