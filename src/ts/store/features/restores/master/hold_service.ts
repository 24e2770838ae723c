/**
 * This folder serves a cluster after a restore (docs/internals/backup.md#the-restore-hold). This file shows and ends the
 * restore hold of a Paxos group.
 */

import { RESUME_ADVICE } from '../../../../common/queue_api/restore_hold.js';
import type { EndRestoreHoldRequest, QueueTarget, RestoreState } from '../../../../protocol/messages.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import { encodeEndRestoreHold } from '../state/last_restore.js';
import { listRestoredWorkflows } from './restored_workflows.js';

/** A held replica repeats its log line this often. */
const REMINDER_MS = 60_000;
const REMEDY = `${RESUME_ADVICE} For a deployment from configuration files, add --config.`;

/** The RPC methods of the restore hold. */
export type RestoreHoldMethod = 'GetRestoreState' | 'EndRestoreHold' | 'ListRestoredWorkflows';

/** Serves the RPC methods of the restore hold, and reports the hold in the log. */
export class RestoreHoldService {
  readonly handlers: Pick<Handlers, RestoreHoldMethod> = {
    GetRestoreState: (target) => this.#read(target),
    EndRestoreHold: (target, request) => this.#end(target, request),
    ListRestoredWorkflows: (target, request) => {
      if (!this.#read(target).is_held) return {};
      const partitions = this.#context.state(this.#context.paxosGroupOf(target)).values();
      const { limits, options } = this.#context;
      return listRestoredWorkflows(partitions, request, limits.restored_journals_max, options.environment.wall_ms());
    },
  };
  readonly #context: QueueContext;
  /** When the hold was last logged, on the monotonic clock. Null unless the last sweep has found one. */
  #logged_ms: number | null = null;

  constructor(context: QueueContext) {
    this.#context = context;
  }

  /** Logs that the store is held, and that the hold has ended. Every replica calls it. */
  sweep(): void {
    const { machine, logger, environment } = this.#context.options;
    const now_ms = environment.monotonic_ms();
    if (machine.paxos_groups.every(({ features }) => features.last_restore.hold === null)) {
      if (this.#logged_ms !== null) logger.info({}, 'the restore hold has ended');
      this.#logged_ms = null;
    } else if (this.#logged_ms === null || now_ms - this.#logged_ms >= REMINDER_MS) {
      logger.warn({ remedy: REMEDY }, 'the store is held after a restore, and delivers nothing');
      this.#logged_ms = now_ms;
    }
  }

  #read(target: QueueTarget): RestoreState {
    const { machine, log } = this.#context.options;
    const paxos_group = this.#context.paxosGroupOf(target);
    this.#context.checkMaster(paxos_group);
    const { id, hold } = machine.features(paxos_group).last_restore;
    return { restore_id: id, is_held: hold !== null, paxos_groups: log.groups };
  }

  /** The id of the restore makes a repeated or late request harmless, so the change needs no record. */
  async #end(target: QueueTarget, { restore_id }: EndRestoreHoldRequest): Promise<RestoreState> {
    const state = this.#read(target);
    if (!state.is_held || state.restore_id !== restore_id) return state;
    await this.#context.propose(this.#context.paxosGroupOf(target), encodeEndRestoreHold(restore_id));
    return { ...state, is_held: false };
  }
}
