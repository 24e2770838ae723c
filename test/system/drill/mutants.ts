/** Deliberate bugs that the drill must reveal. */
import type { Mutant } from '../../support/mutants.js';

interface DrillMutant extends Mutant {
  /** Matches a line of the report. */
  readonly violation: RegExp;
  /** A seed that has the story which shows the bug. Timing may hide it, so the search continues with the next seeds. */
  readonly seed: number;
}

const UNHANDLED = 'store/features/workflows/state/unhandled.js';

/** The bugs in the server, in the Node.js SDK and in the schema of PostgreSQL. */
export const MUTANTS: readonly DrillMutant[] = [
  {
    name: 'a child that is sent again gets new keys',
    changes: [
      {
        file: 'store/features/identities/master/identities.js',
        from: 'return childId(queue, message.parent.stable_id);',
        to: "return '';",
      },
    ],
    violation: /^ {2}repeated: .*packing/m,
    seed: 7,
  },
  {
    name: 'a push has the id of its message as its webhook-id',
    changes: [{ file: 'gateway/push/webhook_request.js', from: 'has_stable_key || renewal !== 0', to: 'false' }],
    violation: /^ {2}repeated: shipment$/m,
    seed: 7,
  },
  {
    name: "a schedule's run has no identity",
    changes: [
      {
        file: 'store/features/schedules/master/run_sender.js',
        from: 'command.run.due_ms !== 0 && getsStableKey',
        to: 'false && getsStableKey',
      },
    ],
    violation: /^ {2}repeated: payout$/m,
    seed: 7,
  },
  {
    name: 'a restore does not hold',
    changes: [{ file: 'restore/rebuild.js', from: '!target.paused || target.hold === true', to: 'false' }],
    violation: /^ {2}ran although cancelled/m,
    seed: 1,
  },
  {
    name: 'the relay repeats an abort or a signal without its first verdict',
    changes: [
      {
        file: 'postgres/schema/batch_functions.js',
        from: "'verdict', verdict, 'target', target, 'message_id'",
        to: "'target', target, 'message_id'",
      },
    ],
    violation: /^Order too-late.*\n {2}missing: .*receipt|^ {2}shipped although expired/m,
    seed: 7,
  },
  {
    name: 'a claim that commits halfway is not marked',
    changes: [
      {
        file: 'postgres/schema/claim_functions.js',
        from: "if strpos(current_setting('phxqueue.finished', true), marker) > 0 then",
        to: 'if true then',
      },
    ],
    violation: /^Order half-booked.*\n {2}missing: (?:accounting|statement)$/m,
    seed: 1,
  },
  {
    name: 'backup resume does not list an order that was placed after the backup',
    changes: [
      {
        file: 'store/features/restores/master/restored_workflows.js',
        from: 'if (!partition.settings.stable_keys)',
        to: 'if (true)',
      },
    ],
    violation: /^ {2}undone although shipped: .*charge/m,
    seed: 1,
  },
  {
    name: 'an abort does not reach a purged message',
    changes: [
      {
        file: 'store/features/aborts/state/abort.js',
        from: 'leftUnhandled(partition, group, id)',
        to: 'false',
      },
    ],
    violation: /^Order purged-cancelling.*\n {2}ran although cancelled/m,
    seed: 14,
  },
  {
    name: 'a purged message keeps no signal',
    changes: [{ file: UNHANDLED, from: '|| leftUnhandled(partition, group, id)', to: '' }],
    violation: /^Order purged-approving.*\n {2}missing: .*shipment/m,
    seed: 14,
  },
  {
    name: 'a dead letter keeps no signal',
    changes: [{ file: UNHANDLED, from: 'group.dead.firstWithId(id) !== undefined || hasMoved', to: 'hasMoved' }],
    violation: /^Order undeterred.*\n {2}missing: .*shipment/m,
    seed: 1,
  },
  {
    name: 'a replay with only_purged is an ordinary one',
    changes: [{ file: 'store/features/replays/state/commands.js', from: 'if (replay.only_purged)', to: 'if (false)' }],
    violation: /^Order finished-before-purge.*\n {2}repeated: charge$/m,
    seed: 14,
  },
  {
    name: 'a worker does not listen to SIGTERM',
    changes: [{ file: 'sdk/working/signal_stop.js', from: 'if (this.#workers.size > 1)', to: 'if (true)' }],
    violation: /SIGTERM has interrupted deployed-node/,
    seed: 1,
  },
  {
    name: 'a step fails at its time limit, while its action runs',
    changes: [
      {
        file: 'sdk/workflows/actions.js',
        from: 'this.#call(action,',
        to: 'action.onTimeout(reject); this.#call(action,',
      },
    ],
    violation: /slow-patient-node.* has called charge and charge/,
    seed: 1,
  },
  {
    name: 'the claim of a failed message expires like any other',
    changes: [{ file: 'sdk/leases/lease.js', from: 'claims?.keepers.length &&', to: 'false &&' }],
    violation: /the claim of redriven-late-node.* is kept/,
    seed: 1,
  },
];
