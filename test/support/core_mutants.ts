/** Deliberate bugs in the Paxos core that both simulators must detect. */
import type { Change, Mutant } from './mutants.js';

const NO_ASSERTION: Change = {
  file: 'paxos/core/acceptor.js',
  from: "assert(ballot >= state.promised, 'a ballot below the promise must not be accepted');",
  to: '',
};

export const CORE_MUTANTS: readonly Mutant[] = [
  {
    name: 'an acceptance is sent before it is durable',
    seeds: { sim: 33, sim_core: 235 },
    changes: [
      {
        file: 'paxos/core/acceptor.js',
        from: "{ type: 'accepted', instance, ballot, leader });\n    return false;",
        to: "{ type: 'accepted', instance, ballot, leader });\n    return true;",
      },
    ],
  },
  {
    name: 'a promise is sent before it is durable',
    seeds: { sim: 3, sim_core: 218 },
    changes: [
      {
        file: 'paxos/core/acceptor.js',
        from: "state.write({ type: 'promise', ballot }, { type: 'promised', ballot, candidate, known_through });",
        to: `state.write({ type: 'promise', ballot }, { type: 'promised', ballot, candidate, known_through });
    if (candidate !== state.config.self) onPromiseDurable(state, candidate, ballot, known_through);`,
      },
    ],
  },
  {
    name: 'ballots below the promise are accepted',
    seeds: { sim: 2, sim_core: 21 },
    changes: [
      {
        file: 'paxos/core/acceptor.js',
        from: 'followWithoutVote(state, leader, ballot, chosen_through);\n        return;\n    }\n    if (ballot < state.promised) {',
        to: '}\n    if (false) {',
      },
      NO_ASSERTION,
    ],
  },
  {
    name: 'a promise omits the accepted values',
    seeds: { sim: 1, sim_core: 2 },
    changes: [
      {
        file: 'paxos/core/acceptor.js',
        from: 'const entries = acceptedAbove(state, known_through);\n    state.send(',
        to: 'const entries = [];\n    state.send(',
      },
    ],
  },
  {
    name: 'a promise omits the first value above the commit index',
    seeds: { sim: 1, sim_core: 1 },
    changes: [
      {
        file: 'paxos/core/acceptor.js',
        from: 'Math.max(state.chosen_through, known_through)',
        to: 'Math.max(state.chosen_through, known_through) + 1',
      },
    ],
  },
  {
    name: 'the value of the lowest ballot is proposed again',
    seeds: { sim: 3, sim_core: 116 },
    changes: [{ file: 'paxos/core/leader.js', from: 'entry.ballot > rival.ballot', to: 'entry.ballot < rival.ballot' }],
  },
  {
    name: 'accepted values are replaced by no-ops',
    seeds: { sim: 1, sim_core: 1 },
    changes: [
      {
        file: 'paxos/core/leader.js',
        from: 'leader.recovered.get(instance)?.value ?? noopValue(leader.ballot)',
        to: 'noopValue(leader.ballot)',
      },
    ],
  },
  {
    name: 'a minority counts as a quorum',
    seeds: { sim: 2, sim_core: 1 },
    changes: [
      {
        file: 'paxos/core/members.js',
        from: '2 * count > voters.length',
        to: '2 * count >= voters.length - 1 && count > 0',
      },
    ],
  },
  {
    name: 'a restart forgets the promise',
    seeds: { sim: 2, sim_core: 121 },
    changes: [{ file: 'paxos/core/state.js', from: 'this.promised = restored.promised;', to: 'this.promised = 0;' }],
  },
  {
    name: 'a grant does not block votes for other candidates',
    seeds: { sim: 2, sim_core: 1 },
    changes: [
      {
        file: 'paxos/core/acceptor.js',
        from: 'return state.now_ms <= state.grant.until_ms && state.grant.to !== candidate;',
        to: 'return false;',
      },
    ],
  },
  {
    name: 'a restart forgets the grants',
    seeds: { sim: 10, sim_core: 2 },
    changes: [{ file: 'paxos/core/state.js', from: 'until_ms: now_ms + wait_ms', to: 'until_ms: now_ms - 1' }],
  },
  {
    name: 'the lease is measured from the reply instead of the heartbeat',
    seeds: { sim: 6, sim_core: 1 },
    changes: [
      {
        file: 'paxos/core/lease.js',
        from: 'recordGrant(state, role, from, message.sent_at_ms, granted_ms);',
        to: 'recordGrant(state, role, from, state.now_ms, granted_ms);',
      },
    ],
  },
  {
    name: 'a lease survives a clock jump',
    seeds: { sim: 61, sim_core: 9 },
    changes: [{ file: 'paxos/core/lease.js', from: 'leader.granted.clear();', to: '' }],
  },
  {
    name: 'grants for heartbeats sent before a clock jump count',
    seeds: { sim: 14, sim_core: 7 },
    changes: [{ file: 'paxos/core/state.js', from: 'if (sent_at_ms <= leader.clock_jumped_at_ms)', to: 'if (false)' }],
  },
  {
    name: 'a new master serves before it has applied the values of earlier leaders',
    seeds: { sim: 1, sim_core: 1 },
    changes: [{ file: 'paxos/core/group.js', from: 'this.applied_through >= state.role.barrier', to: 'true' }],
  },
  {
    name: 'a commit index covers values of any ballot',
    seeds: { sim: 2, sim_core: 2 },
    changes: [
      {
        file: 'paxos/core/learner.js',
        from: 'instance <= state.commit_index.through && entry.ballot >= state.commit_index.ballot',
        to: 'instance <= state.commit_index.through',
      },
    ],
  },
  {
    name: 'values are applied before they are durable locally',
    seeds: { sim: 3, sim_core: 1 },
    changes: [{ file: 'paxos/core/learner.js', from: 'if (!entry.durable)\n            return;', to: '' }],
  },
  {
    name: 'a proposer mistakes any value at its instance for its own',
    seeds: { sim: 2, sim_core: 1 },
    changes: [{ file: 'paxos/core/learner.js', from: 'pending.origin === originOf(value)', to: 'true' }],
  },
  {
    name: 'chosen instances are skipped',
    seeds: { sim: 6, sim_core: 10 },
    changes: [
      {
        file: 'paxos/core/learner.js',
        from: 'if (!entry.chosen && !covered)\n            break;',
        to: 'if (!entry.chosen && !covered && !state.entries.get(instance + 1)?.chosen)\n            break;',
      },
    ],
  },
];
