import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../../common/diagnostics/logger.js';
import { ThrottledLogger } from '../../../common/diagnostics/throttled_logger.js';
import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import { itemPrefix } from '../../../protocol/item_prefix.js';
import { encode } from '../../../protocol/messages.js';
import type { StoreView } from '../../host/config/store_view.js';
import { encodeRelease } from '../../host/state/command.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { DELAY_FEATURE } from './feature.js';
import type { DelayedItem } from './state.js';

/** Maximum number of due items that are released (appended to their queues) at once. */
const RELEASE_ITEMS_MAX = 1_000;
/**
 * While delayed items exist, the timer fires at least this often, so that a change of master or of the wall clock is
 * noticed. This is also the pause after a failed proposal.
 */
const POLL_MS = 100;

/** Dependencies of {@link Releaser}. */
export interface ReleaserOptions {
  readonly log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'propose'>;
  readonly machine: StoreStateMachine;
  readonly view: () => StoreView;
  /** Whether the disk has space for more items. */
  readonly hasSpace: (group: number) => boolean;
  /** Wall clock. */
  readonly now_ms: () => number;
  readonly logger: Logger;
  /** Receives unexpected errors, which are bugs. Must stop the process. */
  readonly onFatal: (error: unknown) => void;
}

/**
 * Appends delayed items to their queues when they are due by the wall clock, in the Paxos groups that this replica
 * leads. An ADD with an unknown outcome is proposed again; this is safe because an item can be released only once. No
 * timer runs while there are no delayed items.
 */
export class Releaser {
  readonly #options: ReleaserOptions;
  /** Paxos groups with a release in flight. */
  readonly #releasing = new Set<number>();
  /** Throttled per Paxos group. */
  readonly #failures: ThrottledLogger;
  #timer: NodeJS.Timeout | null = null;
  #wakes_at_ms = Number.POSITIVE_INFINITY;
  #stopped = false;

  constructor(options: ReleaserOptions) {
    this.#options = options;
    this.#failures = new ThrottledLogger(options.logger);
  }

  start(): void {
    this.#options.machine.onDelayed = (group) => this.#onDelayed(group);
    this.#arm();
  }

  stop(): void {
    this.#stopped = true;
    this.#options.machine.onDelayed = () => undefined;
    if (this.#timer !== null) clearTimeout(this.#timer);
  }

  /** Called for every DELAY, so it resets the timer only if an item is due before the timer fires. */
  #onDelayed(group: number): void {
    const { delayed } = this.#options.machine.features(group);
    if (this.#timer === null || delayed.next_due_ms < this.#wakes_at_ms) this.#arm();
  }

  /** Sets the timer for the next due item, or for `POLL_MS` from now if that is sooner. */
  #arm(): void {
    const { machine, now_ms } = this.#options;
    if (this.#stopped || machine.sum(({ delayed }) => delayed.count) === 0) return;
    const now = now_ms();
    let at_ms = now + POLL_MS;
    for (const group of this.#releasableGroups())
      at_ms = Math.min(at_ms, Math.max(machine.features(group).delayed.next_due_ms, now));
    if (this.#timer !== null) {
      if (this.#wakes_at_ms <= at_ms) return;
      clearTimeout(this.#timer);
    }
    this.#wakes_at_ms = at_ms;
    this.#timer = setTimeout(() => this.#poll(), at_ms - now);
    this.#timer.unref();
  }

  /** The Paxos groups that have delayed items and in which this replica can start a release now. */
  #releasableGroups(): number[] {
    const { log, machine, hasSpace } = this.#options;
    return Array.from({ length: log.groups }, (_, group) => group).filter(
      (group) =>
        machine.features(group).delayed.count > 0 &&
        !this.#releasing.has(group) &&
        log.mastership(group).role === 'master' &&
        hasSpace(group),
    );
  }

  #poll(): void {
    this.#timer = null;
    const { machine, now_ms, onFatal } = this.#options;
    for (const group of this.#releasableGroups()) {
      if (machine.features(group).delayed.next_due_ms > now_ms()) continue;
      this.#releasing.add(group);
      this.#release(group)
        .catch(onFatal)
        .finally(() => {
          this.#releasing.delete(group);
          this.#arm();
        });
    }
    this.#arm();
  }

  /** Appends due items until none are left or a proposal fails. */
  async #release(group: number): Promise<void> {
    const { machine, view, now_ms } = this.#options;
    for (;;) {
      const delayed = machine.features(group).delayed;
      const due = delayed.due(now_ms(), RELEASE_ITEMS_MAX, view().items_byte_size_limit);
      if (due.length === 0 || this.#stopped) return;
      try {
        await this.#append(group, due);
      } catch (error) {
        if (!(error instanceof PhxError)) throw error;
        const fields = { group, items: due.length, error: error.message };
        this.#failures.warn(String(group), fields, 'cannot append due delayed items; will retry');
        await delay(POLL_MS, undefined, { ref: false });
        return;
      } finally {
        // `requeue` ignores the items that were appended.
        delayed.requeue(due);
      }
    }
  }

  async #append(group: number, due: readonly DelayedItem[]): Promise<void> {
    const { log, view, now_ms } = this.#options;
    const { topic_id, store_id } = view();
    const by_queue = new Map<number, DelayedItem[]>();
    for (const item of due) {
      const items = by_queue.get(item.queue_id);
      if (items === undefined) by_queue.set(item.queue_id, [item]);
      else items.push(item);
    }
    const proposals = [...by_queue].map(([queue_id, items]) => {
      const head = encode('AddRequest', { topic_id, store_id: store_id ?? 0, queue_id });
      const body = Buffer.concat([head, ...items.flatMap(({ item }) => [itemPrefix(item.length), item])]);
      const numbers = items.map(({ number }) => number);
      return log.propose(group, encodeRelease(now_ms(), numbers, body), DELAY_FEATURE.level);
    });
    // Wait for every proposal even if one fails, so that no item is proposed again while it is still in flight.
    const outcomes = await Promise.allSettled(proposals);
    const failed = outcomes.find((outcome) => outcome.status === 'rejected');
    if (failed !== undefined) throw failed.reason;
  }
}
