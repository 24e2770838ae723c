/**
 * Applies `store_unconsumed_hold_s`: expires old items of absent consumer groups, which have never polled this store.
 *
 * Only a master receives polls (Gets), so only a master can decide that items expire. It replicates that decision by
 * moving the consumer group's cursor past the items. Followers trim by replicated cursors alone. A first poll and an
 * expiry are both written as REPLAY commands (../replay/command.ts), because replicas that run an older release can apply
 * and checkpoint that command:
 *
 *   the group has polled    a REPLAY without entries whose identity is `polled:<consumer group>`
 *   its items have expired  an entry that moves the cursor forward, with `through` 0 (a real replay moves it back)
 */
import type { Logger } from '../../../common/diagnostics/logger.js';
import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import { CURSOR_NONE } from '../../shared/cursor.js';
import { EMPTY_DIGEST } from '../../shared/digest.js';
import { encodeReplay, REPLAY_ENTRIES_MAX, type ReplayEntry } from '../replay/command.js';
import { expirableThrough, isUnconsumed, type RetentionContext } from './retention.js';

/** A new master waits this long for polls before it expires items, or `store_unconsumed_hold_s` if that is shorter. */
const POLL_WAIT_MS_MAX = 300_000;

/** Dependencies of {@link AbsentGroups}. */
export interface AbsentGroupsOptions {
  readonly log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'propose'>;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  readonly logger: Logger;
}

/** Records which consumer groups have polled, and expires the items of the others. Acts only on masters. */
export class AbsentGroups {
  readonly #options: AbsentGroupsOptions;
  /** Start of this replica's leadership, by Paxos group. */
  readonly #led_since_ms = new Map<number, number>();
  /** Paxos groups with a proposal in flight. */
  readonly #proposing = new Set<number>();

  constructor(options: AbsentGroupsOptions) {
    this.#options = options;
  }

  /** Replicates each consumer group's first poll, so that it survives failovers and restarts. Call it every second. */
  async recordPolls({ machine, limits }: RetentionContext): Promise<void> {
    const { log, now_ms } = this.#options;
    for (let group = 0; group < log.groups; group += 1) {
      if (log.mastership(group).role !== 'master') this.#led_since_ms.delete(group);
      else if (!this.#led_since_ms.has(group)) this.#led_since_ms.set(group, now_ms());
    }
    if (limits.unconsumed_retention_s === 0) return;
    const unrecorded = new Map<number, Set<string>>();
    for (const { group, cursors } of machine.queues()) {
      if (!this.#led_since_ms.has(group)) continue;
      for (const identity of [...cursors.polled].map(pollIdentity)) {
        if (machine.features(group).replays.identities.has(identity)) continue;
        unrecorded.set(group, (unrecorded.get(group) ?? new Set<string>()).add(identity));
      }
    }
    await Promise.all(
      [...unrecorded].map(([group, identities]) =>
        this.#propose(
          group,
          [...identities].map((identity) => encodeReplay(identity, [])),
        ),
      ),
    );
  }

  /** Moves the cursors of absent consumer groups past the items that are too old. The next trim deletes those items. */
  async expire(context: RetentionContext): Promise<void> {
    const { machine, limits, groupsOf } = context;
    if (limits.unconsumed_retention_s === 0) return;
    const now_ms = this.#options.now_ms();
    const wait_ms = Math.min(limits.unconsumed_retention_s * 1_000, POLL_WAIT_MS_MAX);
    const known = new Map<number, boolean>();
    const isAbsent = (consumer_group: number): boolean => {
      const is_absent = known.get(consumer_group) ?? !this.#hasPolled(consumer_group, context);
      known.set(consumer_group, is_absent);
      return is_absent;
    };
    const expiries = new Map<number, ReplayEntry[]>();
    for (const queue of machine.queues()) {
      const { queue_id, group, cursors } = queue;
      if (now_ms - (this.#led_since_ms.get(group) ?? now_ms) < wait_ms) continue;
      if (machine.features(group).last_restore.hold !== null) continue;
      const absent = groupsOf(queue_id).filter(isAbsent);
      if (absent.length === 0) continue;
      const target = expirableThrough(queue, absent, context);
      for (const consumer_group of absent) {
        if (target <= cursors.of(consumer_group).replicated_prev) continue;
        const entries = expiries.get(group) ?? [];
        entries.push({ queue_id, consumer_group, target, through: CURSOR_NONE, epoch: 0, point: EMPTY_DIGEST });
        expiries.set(group, entries);
      }
    }
    await Promise.all(
      [...expiries].map(([group, entries]) =>
        this.#propose(group, [encodeReplay('', entries.slice(0, REPLAY_ENTRIES_MAX))]),
      ),
    );
  }

  /** Whether the consumer group ever polled or acknowledged any queue of this store, in any Paxos group. */
  #hasPolled(consumer_group: number, { machine }: RetentionContext): boolean {
    const identity = pollIdentity(consumer_group);
    for (let group = 0; group < this.#options.log.groups; group += 1) {
      if (machine.features(group).replays.identities.has(identity)) return true;
    }
    for (const queue of machine.queues()) {
      if (queue.cursors.polled.has(consumer_group) || !isUnconsumed(queue, consumer_group, machine)) return true;
    }
    return false;
  }

  /**
   * A skipped or failed proposal needs no retry: the next `recordPolls` or `expire` call builds the same command again.
   */
  async #propose(group: number, commands: readonly Uint8Array[][]): Promise<void> {
    const { log, logger } = this.#options;
    if (this.#proposing.has(group)) return;
    this.#proposing.add(group);
    try {
      await Promise.all(commands.map((command) => log.propose(group, command)));
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      logger.warn({ group, error: error.message }, 'cannot replicate a retention update; will retry');
    } finally {
      this.#proposing.delete(group);
    }
  }
}

function pollIdentity(consumer_group: number): string {
  return `polled:${consumer_group}`;
}
