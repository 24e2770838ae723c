/** What the Paxos core tells its caller in each role, and when it may start an election or must give up leading. */
import test from 'ava';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import type { Message } from '../../../src/ts/paxos/core/types.js';
import { acceptAt, ballotOf, EMPTY, entryAt, heartbeatAt, memberOf, Probe, replyTo } from './probe.js';

type Script = (probe: Probe) => unknown;

const OTHER = ballotOf(9, 3);

function becomeMaster(probe: Probe) {
  const ballot = ballotFrom(probe.lead());
  probe.grant();
  probe.pass(100);
  probe.grant();
  return ballot;
}

function follow(probe: Probe): void {
  probe.receive(3, heartbeatAt(OTHER, 0));
  probe.sync();
}

function stopVoting(probe: Probe): void {
  probe.step({ type: 'voting', allowed: false });
}

function asMaster(script: Script): Script {
  return (probe) => [becomeMaster(probe), script(probe)];
}

/** The names of the queries whose answers differ from those of a new replica. */
function factsOf({ group, now_ms }: Probe): string {
  const facts = {
    master: group.isMaster(now_ms),
    lease: group.leaseLeft(now_ms) !== 0,
    grant: group.grantLeft(now_ms) !== 0,
    leader: group.leader !== null,
    'responsive 1': group.isResponsive(1),
    'responsive 2': group.isResponsive(2),
    'responsive 3': group.isResponsive(3),
    'round trip': group.roundTrip(2) !== null,
    applied: group.appliedAt(2) !== 0,
    successor: group.awaitsSuccessor(now_ms + 1, 1_000),
    busy: group.quiet_until_ms === Number.NEGATIVE_INFINITY,
  };
  return Object.entries(facts)
    .flatMap(([name, holds]) => (holds ? name : []))
    .join(', ');
}

const MASTER = 'master, lease, grant, leader, responsive 1, responsive 2, round trip';
const addLearner: Script = (probe) =>
  probe.step({
    type: 'change_members',
    id: 1,
    deadline_ms: 9_000,
    change: { type: 'add_learner', member: memberOf(4) },
  });

const SITUATIONS: Record<string, [Script, facts: string]> = {
  'a new replica': [() => undefined, ''],
  'a follower': [follow, 'grant, leader'],
  'a follower that lacks a chosen value': [(probe) => probe.receive(3, acceptAt(OTHER, 2, 'b', 1)), 'leader, busy'],
  'a pre-candidate': [(probe) => probe.pass(100), ''],
  'a candidate': [(probe) => probe.prepare(), ''],
  'a leader without a lease': [(probe) => probe.lead(), 'grant, leader, responsive 1'],
  'an idle master': [becomeMaster, MASTER],
  'a master with a proposal': [asMaster((probe) => probe.propose(1, 'a')), `${MASTER}, busy`],
  'a master that changes the members': [asMaster(addLearner), `${MASTER}, busy`],
  'a master whose successor lags': [
    (probe) => {
      const ballot = becomeMaster(probe);
      probe.propose(1, 'a');
      probe.sync();
      probe.receive(2, { type: 'accepted', ballot, instances: [1] });
      probe.step({ type: 'transfer', to: 3 });
    },
    `${MASTER}, busy`,
  ],
  'a master that has handed over': [asMaster((probe) => probe.step({ type: 'transfer', to: 2 })), 'leader, successor'],
  'a master after a clock jump': [
    asMaster((probe) => probe.step({ type: 'clock_jump' })),
    'grant, leader, responsive 1, round trip',
  ],
  'a master that may no longer vote': [asMaster(stopVoting), 'grant'],
};

for (const [name, [script, facts]] of Object.entries(SITUATIONS)) {
  test(`${name} answers every query`, (t) => {
    const probe = new Probe();
    script(probe);
    t.is(factsOf(probe), facts);
  });
}

/** What keeps a replica from starting an election, and what allows it again. */
const NOT_READY_REASONS: Record<string, [begin: Script, end: Script]> = {
  'does not vote': [stopVoting, (probe) => probe.step({ type: 'voting', allowed: true })],
  'may not lead': [
    (probe) => probe.step({ type: 'may_lead', allowed: false }),
    (probe) => probe.step({ type: 'may_lead', allowed: true }),
  ],
  'is removed and has not rejoined': [
    (probe) => probe.receive(3, { type: 'removed' }),
    (probe) => {
      stopVoting(probe);
      probe.step({ type: 'set_member_id', self: 2 });
      probe.step({ type: 'voting', allowed: true });
    },
  ],
};

for (const [name, [begin, end]] of Object.entries(NOT_READY_REASONS)) {
  test(`a replica starts no election while it ${name}, but does so afterwards`, (t) => {
    const probe = new Probe();
    // A replica that may not lead still announces its commit index, in round 0.
    const campaigns = () => probe.take('pre_vote').filter(({ round }) => round > 0 || name !== 'may not lead');
    begin(probe);
    probe.pass(2_000);
    t.deepEqual(campaigns(), []);
    end(probe);
    probe.pass(2_000);
    t.notDeepEqual(campaigns(), []);
  });
}

test('a restarted first leader starts no election until its earlier grant has ended', (t) => {
  const probe = new Probe({}, { ...EMPTY, longest_grant_ms: 1_000 });
  probe.step({ type: 'first_leader', is_self: true });
  probe.pass(980);
  t.deepEqual(probe.take('pre_vote'), []);
  probe.pass(100);
  t.notDeepEqual(probe.take('pre_vote'), []);
});

for (const applied of [0, 1, 3]) {
  test(`a leader whose disk hangs after ${applied} values steps down`, (t) => {
    const probe = new Probe();
    const ballot = becomeMaster(probe);
    const lead = (heartbeats: number): void => {
      for (let count = 0; count < heartbeats && probe.group.role === 'leader'; count += 1) {
        probe.pass(100);
        if (probe.group.role === 'leader') probe.grant();
      }
    };
    for (let instance = 1; instance <= applied + 1; instance += 1) {
      probe.propose(instance, 'a');
      for (const peer of [2, 3]) probe.receive(peer, { type: 'accepted', ballot, instances: [instance] });
      lead(6);
      if (instance <= applied) probe.sync();
      lead(1);
    }
    t.is(probe.group.role, 'leader', 'a slow disk is no reason');
    lead(10);
    t.deepEqual(probe.transfers, ['stepped down for 2, missing 0']);
  });
}

/** Requests that have to wait while the window is full. */
const REQUESTS: Record<string, Script> = {
  'a proposal': (probe) => probe.propose(9, 'b', probe.now_ms + 30),
  'a change of the members': (probe) => {
    const change = { type: 'add_learner', member: memberOf(4) } as const;
    probe.step({ type: 'change_members', id: 9, deadline_ms: probe.now_ms + 30, change });
  },
};

for (const [name, request] of Object.entries(REQUESTS)) {
  test(`${name} that times out while it waits is refused once, and never proposed`, (t) => {
    const probe = new Probe({ window_max: 1 });
    const ballot = becomeMaster(probe);
    const choose = (instance: number): void => {
      probe.sync();
      probe.receive(2, { type: 'accepted', ballot, instances: [instance] });
    };
    probe.propose(1, 'a');
    choose(1);
    probe.receive(2, {
      ...replyTo({ ballot, sent_at_ms: probe.now_ms }),
      instance: 1,
      chain: probe.group.chain,
    } as Message);
    probe.propose(2, 'a');
    request(probe);
    probe.pass(100);
    probe.take('accept');
    choose(2);
    t.deepEqual(probe.refused, ['9 PROPOSE_TIMEOUT']);
    t.deepEqual(probe.take('accept'), []);
  });
}

const WRITING_MESSAGES: Record<string, Message> = {
  accept: acceptAt(OTHER, 1, 'a'),
  heartbeat: heartbeatAt(OTHER, 0),
};

for (const [name, message] of Object.entries(WRITING_MESSAGES)) {
  test(`a repeated ${name} causes no further write, before or after the first is durable`, (t) => {
    const probe = new Probe();
    probe.receive(3, message);
    const first = [...probe.written];
    for (const _ of [1, 2]) {
      probe.receive(3, message);
      probe.sync();
    }
    t.deepEqual(probe.written, first);
  });
}

/** In each of these situations, a tick has work to do although no timer of the role is due. */
const BUSY_SITUATIONS: Record<string, Script> = {
  'a new leader that proposes an earlier value again': (probe) => probe.lead([entryAt(1, OTHER, 'a')]),
  'a master with a proposal that is not in a batch yet': asMaster((probe) =>
    probe.step({ type: 'propose', proposal: { id: 1, parts: [], bytes: 0, deadline_ms: 9_000 } }),
  ),
  'a deposed leader whose proposal has no outcome': asMaster((probe) => {
    probe.propose(1, 'a');
    stopVoting(probe);
  }),
  'a follower whose gap has closed during a fetch': (probe) => {
    probe.receive(3, heartbeatAt(OTHER, 1));
    probe.sync();
    probe.pass(60);
    probe.receive(3, acceptAt(OTHER, 1, 'a'));
    probe.sync();
  },
  'a follower whose gap a new leader does not announce': (probe) => {
    probe.receive(3, heartbeatAt(OTHER, 1));
    probe.sync();
    probe.pass(20);
    probe.receive(2, acceptAt(ballotOf(10, 2), 1, 'a'));
  },
};

for (const [name, script] of Object.entries(BUSY_SITUATIONS)) {
  test(`${name} asks for the next tick`, (t) => {
    const probe = new Probe();
    script(probe);
    t.true(probe.group.quiet_until_ms <= probe.now_ms);
  });
}

test('the first leader of a new group needs no ticks while it may not vote', (t) => {
  const probe = new Probe();
  stopVoting(probe);
  probe.step({ type: 'first_leader', is_self: true });
  probe.pass(20);
  t.true(probe.group.quiet_until_ms > probe.now_ms);
});
