/**
 * Deliberate bugs, as patches to the compiled Paxos core. The simulator must detect each of them; otherwise a passing
 * run would prove little about the real core.
 */
import { CORE_MUTANTS, TWO_VALUES, UNSAFE_LEASE } from '../../support/core_mutants.js';
import type { PlantedMutant } from '../../support/mutants.js';

export const MUTANTS: readonly PlantedMutant[] = [
  ...CORE_MUTANTS,
  {
    name: 'a leader that transfers the leadership keeps its lease',
    violation: UNSAFE_LEASE,
    changes: [{ file: 'paxos/core/lease.js', from: 'stepDown(state);', to: '' }],
  },
  {
    name: 'the ballot of a take_over message is not checked',
    violation: UNSAFE_LEASE,
    changes: [
      {
        file: 'paxos/core/transfer.js',
        from: "if (ballot !== state.highest_seen || state.role.type !== 'follower')",
        to: 'if (false)',
      },
      { file: 'paxos/core/acceptor.js', from: 'if (state.grant.ballot !== ballot)', to: 'if (false)' },
    ],
  },
  {
    name: 'a new configuration takes effect at once',
    violation: TWO_VALUES,
    changes: [{ file: 'paxos/core/members.js', from: 'from: instance + MEMBERS_DELAY', to: 'from: instance + 1' }],
  },
  {
    name: 'phase 1 counts only the newest configuration',
    violation: TWO_VALUES,
    changes: [
      {
        file: 'paxos/core/members.js',
        from: 'this.#everyAbove(through, (set) => isMajority(set, has))',
        to: 'isMajority(this.#list.at(-1), has)',
      },
      {
        file: 'paxos/core/leader.js',
        from: '&& members.isQuorum(instance, (id) => leader.promised_by.has(id))',
        to: '',
      },
    ],
  },
  {
    name: 'acceptances of learners count',
    violation: TWO_VALUES,
    changes: [
      {
        file: 'paxos/core/leader.js',
        from: '!state.members.isQuorum(instance, (id) => acceptors.has(id))',
        to: '2 * acceptors.size <= state.members.voters.length',
      },
    ],
  },
  {
    name: 'the newest configuration decides all instances',
    violation: TWO_VALUES,
    changes: [
      {
        file: 'paxos/core/leader.js',
        from: '!state.members.isQuorum(instance, (id) => acceptors.has(id))',
        to: '!state.members.isQuorum(Infinity, (id) => acceptors.has(id))',
      },
    ],
  },
  {
    name: 'a leader does not ask new members for their promises',
    violation: TWO_VALUES,
    changes: [
      {
        file: 'paxos/core/members_change.js',
        from: 'if (!members.isQuorumOfAll(above, (id) => role.promised_by.has(id)))',
        to: 'if (false)',
      },
      {
        file: 'paxos/core/leader.js',
        from: '&& members.isQuorum(instance, (id) => leader.promised_by.has(id))',
        to: '',
      },
    ],
  },
  {
    name: 'checksum chains are not compared',
    violation: /no convergence .* corrupted/,
    changes: [{ file: 'paxos/core/divergence.js', from: 'if (own === theirs.chain) {', to: 'if (true) {' }],
  },
  {
    name: 'a snapshot does not drop the entries that it covers',
    violation: /a snapshot must replace all entries that it covers/,
    changes: [
      {
        file: 'paxos/core/snapshot.js',
        from: 'if (instance <= through)\n            state.dropEntry(instance);',
        to: '',
      },
    ],
  },
  {
    name: 'a longer lease is granted before its length is on disk',
    violation: /but a restart would wait only/,
    changes: [
      {
        file: 'paxos/core/acceptor.js',
        from: 'Math.min(request.lease_ms, state.longest_grant_ms)',
        to: 'state.longest_grant_ms === 0 ? 0 : request.lease_ms',
      },
    ],
  },
  {
    name: 'the length on disk is lowered while a longer grant is active',
    violation: /but a restart would wait only/,
    changes: [{ file: 'paxos/core/acceptor.js', from: 'if (state.grant.until_ms <= until_ms)', to: 'if (true)' }],
  },
  {
    name: 'longer leases are still granted after the length on disk was lowered',
    violation: /but a restart would wait only/,
    changes: [{ file: 'paxos/core/acceptor.js', from: 'state.longest_grant_ms = lease_ms;', to: '' }],
  },
  {
    name: 'a shortened grant counts in full',
    violation: UNSAFE_LEASE,
    changes: [{ file: 'paxos/core/lease.js', from: 'message.shortened_to_ms ?? requested_ms', to: 'requested_ms' }],
  },
  {
    name: 'a grant counts with the length of a later heartbeat',
    violation: UNSAFE_LEASE,
    changes: [
      {
        file: 'paxos/core/lease.js',
        from: 'role.requested.at(message.sent_at_ms)',
        to: 'role.requested.at(state.now_ms)',
      },
    ],
  },
  {
    name: 'a longer lease has no extra margin for clock drift',
    violation: UNSAFE_LEASE,
    changes: [{ file: 'paxos/core/lease_length.js', from: 'DRIFT_MAX = 0.1', to: 'DRIFT_MAX = 0' }],
  },
  {
    name: 'a non-voting replica votes',
    violation: TWO_VALUES,
    changes: [{ file: 'paxos/core/state.js', from: 'this.voting = config.voting;', to: 'this.voting = true;' }],
  },
];
