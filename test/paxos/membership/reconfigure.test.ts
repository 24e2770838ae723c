/**
 * Tests an operator's requests to add, promote or remove a replica, against fake Paxos groups. A joiner is a connected
 * replica that has no vote yet.
 */

import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import { REPLICAS_MAX } from '../../../src/ts/paxos/core/member_ids.js';
import type { Configuration } from '../../../src/ts/paxos/core/members.js';
import type { Member } from '../../../src/ts/paxos/core/members_codec.js';
import type { MembersChange } from '../../../src/ts/paxos/core/types.js';
import type { Joiner } from '../../../src/ts/paxos/membership/auto_replace.js';
import { countVoters, describeConfigDrift } from '../../../src/ts/paxos/membership/membership.js';
import {
  keepsMajority,
  nextStep,
  Reconfigurer,
  type ReconfigurerOptions,
} from '../../../src/ts/paxos/membership/reconfigure.js';
import { like } from '../../support/like.js';
import { INITIAL_CONFIGURATION } from '../bootstrap/initial_state.js';
import { reportOf } from '../transport/sockets.js';

const REPLICA = { id: 4, host: '127.0.0.1', paxos_port: 5_004 };
const joiner: Joiner = { replica: REPLICA, incarnation: reportOf(7).incarnation };
const other = reportOf(8).incarnation;
const NO_JOINERS = { joiners: () => [] };

/** Returns the initial configuration plus the `added` members. */
function members(...added: readonly Member[]): Configuration {
  const next_id = Math.max(INITIAL_CONFIGURATION.next_id, ...added.map(({ id }) => id + 1));
  return { chosen_at: 1, from: 65, next_id, members: [...INITIAL_CONFIGURATION.members, ...added] };
}

function member(id: number, incarnation: string, role: Member['role']): Member {
  return { id, incarnation, role, host: REPLICA.host, port: REPLICA.paxos_port, site: '' };
}

const learner = member(4, joiner.incarnation, 'learner');
const voter = member(4, joiner.incarnation, 'voter');

test('plans one change at a time towards a learner, a voter or removal', (t) => {
  like(t, nextStep(INITIAL_CONFIGURATION, 4, 'voter', joiner), {
    type: 'change',
    change: { type: 'add_learner', member: { id: 4 } },
  });
  t.deepEqual(nextStep(members(learner), 4, 'voter', joiner), { type: 'change', change: { type: 'promote', id: 4 } });
  t.deepEqual(nextStep(members(voter), 4, 'voter', null), { type: 'done' });
  t.deepEqual(nextStep(members(learner), 4, 'learner', null), { type: 'done' });
  like(t, nextStep(members(voter), 4, 'learner', null), { type: 'refused' });
  t.deepEqual(nextStep(INITIAL_CONFIGURATION, 4, 'none', joiner), { type: 'done' });
  t.deepEqual(nextStep(members(voter), 4, 'none', null), { type: 'change', change: { type: 'remove', id: 4 } });
});

test('removes a voter before the learner that would replace it', (t) => {
  const both = members(member(4 + REPLICAS_MAX, other, 'learner'), voter);
  t.deepEqual(nextStep(both, 4, 'none', null), { type: 'change', change: { type: 'remove', id: 4 } });
  const rest = members(member(4 + REPLICAS_MAX, other, 'learner'));
  t.deepEqual(nextStep(rest, 4, 'none', null), { type: 'change', change: { type: 'remove', id: 4 + REPLICAS_MAX } });
});

test('adds only a connected joiner, and replaces a learner that lost its disk', (t) => {
  like(t, nextStep(INITIAL_CONFIGURATION, 4, 'voter', null), { type: 'waits' });
  like(t, nextStep(members(learner), 4, 'voter', null), { type: 'waits' });
  const change = { type: 'replace', id: 4, by: { id: 4 + REPLICAS_MAX, incarnation: other } };
  like(t, nextStep(members(learner), 4, 'voter', { ...joiner, incarnation: other }), { type: 'change', change });
  const full = { ...INITIAL_CONFIGURATION, next_id: 65_536 };
  like(t, nextStep(full, 4, 'voter', joiner), { type: 'refused' });
});

test('adds or removes a voter only if the other reachable voters are a majority before and after', (t) => {
  const promote = { type: 'promote', id: 9 } as const;
  const remove = { type: 'remove', id: 1 } as const;
  const kept = (voters: number[], reachable: number[], change: MembersChange): boolean =>
    keepsMajority(voters, new Set(reachable), change);
  t.true(kept([1, 2, 3], [1, 2, 3], promote));
  t.false(kept([1, 2, 3], [1, 2], promote), 'the quorum would need the new voter, which cannot vote yet');
  t.true(kept([1, 2, 3, 4], [1, 2, 3], promote));
  t.true(kept([1], [1], promote), 'a single voter is exempt');
  t.true(kept([1, 2, 3], [2, 3], remove), 'an unreachable voter can be removed');
  t.true(kept([1, 2, 3], [1, 2, 3], remove));
  t.false(kept([1, 2, 3], [1, 2], remove));
  t.false(kept([1, 2, 3, 4], [1, 2, 3], remove), 'the remaining two are no majority of the current four');
  t.false(kept([1, 2], [1, 2], remove));
  t.true(kept([1, 2], [1], { type: 'remove', id: 9 }), 'removing a learner is always safe');
});

/** Creates a reconfigurer that leads all `groups`, where member 3 is unreachable. `proposed` collects its changes. */
function setUp(groups: Configuration[], overrides: Partial<ReconfigurerOptions> = {}, leader = {}) {
  const proposed: [number, MembersChange][] = [];
  const reconfigurer = new Reconfigurer({
    replica: 1,
    groups: groups.map((newest) => ({
      role: 'leader',
      configurations: [newest],
      appliedAt: () => 100,
      isResponsive: (id) => id !== 3,
      isMaster: () => true,
      is_change_complete: true,
      ...leader,
    })),
    joiners: () => [joiner],
    isConfigured: () => true,
    isConnected: () => true,
    logger: SILENT_LOGGER,
    monotonic_ms: () => 0,
    changeMembers: (group, change) => {
      proposed.push([group, change]);
      return Promise.resolve();
    },
    transferLeadership: () => Promise.resolve(0),
    ...overrides,
  });
  return { reconfigurer, proposed };
}

test('finishes a promotion that another group has started, even while a voter is down', async (t) => {
  const waiting = setUp([members(learner), members(learner)]);
  const outcomes = await waiting.reconfigurer.reconfigure(4, 'voter');
  like(t, outcomes.get(0), {
    type: 'waits',
    reason: 'only 2 of 3 voters are reachable: the group could lose its quorum',
  });
  t.deepEqual(waiting.proposed, []);
  const begun = setUp([members(voter), members(learner)]);
  like(t, await begun.reconfigurer.reconfigure(4, 'voter').then((all) => all.get(1)), { type: 'changed' });
  t.deepEqual(begun.proposed, [[1, { type: 'promote', id: 4 }]]);
});

test('promotes a second voter only after it has caught up in all groups', async (t) => {
  const alone = (...added: readonly Member[]): Configuration => {
    const conf = members(...added);
    return { ...conf, members: conf.members.filter(({ id }) => id === 1 || id === 4) };
  };
  const early = setUp([alone(learner), alone()]);
  t.deepEqual(await early.reconfigurer.reconfigure(4, 'voter').then((all) => all.get(0)), {
    type: 'waits',
    reason: 'replica 4 has not caught up in all groups',
  });
  like(t, early.proposed, [[1, { type: 'add_learner' }]]);
  const lost = setUp([alone(learner), alone(member(4, other, 'voter'))]);
  like(t, await lost.reconfigurer.reconfigure(4, 'voter').then((all) => all.get(0)), { type: 'waits' });
  const ready = setUp([alone(learner), alone(voter)]);
  like(t, await ready.reconfigurer.reconfigure(4, 'voter').then((all) => all.get(0)), { type: 'changed' });
});

test('counts a replica as a voter only when it votes in all groups', (t) => {
  const no_joiners = new Set<string>();
  t.is(countVoters([members(voter), members(learner), INITIAL_CONFIGURATION], no_joiners), 3);
  t.is(countVoters([members(voter), members(member(4 + REPLICAS_MAX, other, 'voter'))], no_joiners), 4);
  t.is(
    countVoters([members(voter), members(voter)], new Set([joiner.incarnation])),
    3,
    'a voter that is still joining does not count',
  );
  t.is(countVoters([], no_joiners), 0);
});

test('does not count a disconnected voter that acknowledged a recent heartbeat', async (t) => {
  const disconnected = setUp([members(learner)], { isConnected: (replica) => replica !== 2 });
  const outcomes = await disconnected.reconfigurer.reconfigure(4, 'voter');
  like(t, outcomes.get(0), {
    type: 'waits',
    reason: 'only 1 of 3 voters are reachable: the group could lose its quorum',
  });
  t.deepEqual(disconnected.proposed, []);
});

test('does not report a group as done without a valid lease', async (t) => {
  const deposed = setUp([members(voter)], NO_JOINERS, { isMaster: () => false });
  like(t, (await deposed.reconfigurer.reconfigure(4, 'voter')).get(0), { type: 'waits' });
  const leading = setUp([members(voter)], NO_JOINERS);
  t.deepEqual((await leading.reconfigurer.reconfigure(4, 'voter')).get(0), { type: 'done' });
});

for (const [target, newest] of [
  ['voter', members(voter)],
  ['learner', members(learner)],
  ['none', members()],
] as const) {
  test(`does not report the role "${target}" as done while the earlier voters are needed`, async (t) => {
    const { reconfigurer } = setUp([newest], NO_JOINERS, { is_change_complete: false });
    t.deepEqual((await reconfigurer.reconfigure(4, target)).get(0), {
      type: 'waits',
      reason: 'the last change of the members is not complete',
    });
  });
}

test('does not report a new voter as done while it is still joining', async (t) => {
  const { reconfigurer } = setUp([members(voter)]);
  t.deepEqual((await reconfigurer.reconfigure(4, 'voter')).get(0), {
    type: 'waits',
    reason: 'replica 4 has not started to vote',
  });
});

test('reports a learner as done although it never stops joining', async (t) => {
  const { reconfigurer } = setUp([members(learner)]);
  t.deepEqual((await reconfigurer.reconfigure(4, 'learner')).get(0), { type: 'done' });
});

test('transfers its leadership instead of removing itself', async (t) => {
  let transfers = 0;
  const { reconfigurer, proposed } = setUp([INITIAL_CONFIGURATION, members(voter)], {
    replica: 4,
    transferLeadership: () => {
      transfers += 1;
      return Promise.resolve(1);
    },
  });
  const outcomes = await reconfigurer.reconfigure(4, 'none');
  t.deepEqual([...outcomes.keys()], [1]);
  t.is(transfers, 1);
  t.deepEqual(proposed, []);
});

test('reports failed changes, and rejects a concurrent request', async (t) => {
  const refuse = (code: 'MEMBERS_LAGS' | 'MEMBERS_INVALID', retryable: boolean) => () =>
    Promise.reject(new PhxError(code, 'no', { retryable }));
  const lagging = setUp([INITIAL_CONFIGURATION], { changeMembers: refuse('MEMBERS_LAGS', true) });
  const first = lagging.reconfigurer.reconfigure(4, 'voter');
  await t.throwsAsync(lagging.reconfigurer.reconfigure(4, 'voter'), { code: 'MEMBERS_PENDING' });
  t.deepEqual((await first).get(0), { type: 'waits', reason: 'MEMBERS_LAGS: no' });
  const invalid = setUp([INITIAL_CONFIGURATION], { changeMembers: refuse('MEMBERS_INVALID', false) });
  t.deepEqual((await invalid.reconfigurer.reconfigure(4, 'voter')).get(0), {
    type: 'refused',
    reason: 'MEMBERS_INVALID: no',
  });
  const unknown = setUp([INITIAL_CONFIGURATION], { isConfigured: () => false });
  like(t, (await unknown.reconfigurer.reconfigure(4, 'voter')).get(0), { type: 'refused' });
});

test('describes the differences between the configured replicas and the members', (t) => {
  const replicas = [1, 2, 3].map((id) => ({ ...REPLICA, id }));
  t.is(describeConfigDrift([INITIAL_CONFIGURATION, INITIAL_CONFIGURATION], replicas), '');
  t.is(
    describeConfigDrift([INITIAL_CONFIGURATION, members(voter)], replicas),
    'node 4 is a member, but is not in the configuration',
  );
  t.is(
    describeConfigDrift([INITIAL_CONFIGURATION, members(voter)], [...replicas, REPLICA]),
    'node 4 is a member of only 1 of 2 Paxos groups',
  );
  t.is(
    describeConfigDrift([INITIAL_CONFIGURATION], [...replicas, REPLICA]),
    'node 4 is in the configuration, but is not a member of any Paxos group',
  );
});
