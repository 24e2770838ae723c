/**
 * On the master of a Paxos group: appends items to their queues once they are due, by its wall clock. The ADD names the items that it
 * takes out; one of which nobody knows whether it was chosen is proposed again, and does nothing the second time.
 */

import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../common/logger.js';
import { ThrottledLogger } from '../../common/throttled_logger.js';
import { PhxError } from '../../errors.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import { itemPrefix } from '../../protocol/item_prefix.js';
import { encode } from '../../protocol/messages.js';
import type { StoreView } from '../config/store_view.js';
import { encodeRelease } from '../state/command.js';
import type { StoreStateMachine } from '../state/state_machine.js';
import { DELAY_FEATURE } from './feature.js';
import type { DelayedItem } from './state.js';

/** Most items of one ADD. */
const RELEASE_ITEMS_MAX = 1_000;
/** How often a replica with items looks whether it leads, and whether the clock was set; and the pause after a failure. */
const LOOK_MS = 100;

export interface ReleaserOptions {
  readonly log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'propose'>;
  readonly machine: StoreStateMachine;
  readonly view: () => StoreView;
  /** Whether the disk has room for items. */
  readonly hasSpace: (group: number) => boolean;
  /** Wall clock. */
  readonly now_ms: () => number;
  readonly logger: Logger;
  /** An error that is not an operating error. Must stop the process. */
  readonly onDefect: (error: unknown) => void;
}

/** See the head of this file. Nothing runs while no item waits. */
export class Releaser {
  readonly #options: ReleaserOptions;
  /** Groups whose items are on their way. */
  readonly #releasing = new Set<number>();
  /** By Paxos group. */
  readonly #failures: ThrottledLogger;
  #timer: NodeJS.Timeout | null = null;
  #wakes_at_ms = Number.POSITIVE_INFINITY;
  #stopped = false;

  constructor(options: ReleaserOptions) {
    this.#options = options;
    this.#failures = new ThrottledLogger(options.logger);
  }

  start(): void {
    this.#options.machine.onDelayed = (group) => this.#kept(group);
    this.#arm();
  }

  stop(): void {
    this.#stopped = true;
    this.#options.machine.onDelayed = () => undefined;
    if (this.#timer !== null) clearTimeout(this.#timer);
  }

  /** Many items may come at a time: what is due later than the next look changes nothing. */
  #kept(group: number): void {
    const { delayed } = this.#options.machine.features(group);
    if (this.#timer === null || delayed.next_due_ms < this.#wakes_at_ms) this.#arm();
  }

  /** Looks again when the next item is due. */
  #arm(): void {
    const { machine, now_ms } = this.#options;
    if (this.#stopped || machine.sum(({ delayed }) => delayed.count) === 0) return;
    const now = now_ms();
    let at_ms = now + LOOK_MS;
    for (const group of this.#ready())
      at_ms = Math.min(at_ms, Math.max(machine.features(group).delayed.next_due_ms, now));
    if (this.#timer !== null) {
      if (this.#wakes_at_ms <= at_ms) return;
      clearTimeout(this.#timer);
    }
    this.#wakes_at_ms = at_ms;
    this.#timer = setTimeout(() => this.#look(), at_ms - now);
    this.#timer.unref();
  }

  /** Groups that this replica leads, and whose items are not on their way already. */
  #ready(): number[] {
    const { log, machine, hasSpace } = this.#options;
    return Array.from({ length: log.groups }, (_, group) => group).filter(
      (group) =>
        machine.features(group).delayed.count > 0 &&
        !this.#releasing.has(group) &&
        log.mastership(group).role === 'master' &&
        hasSpace(group),
    );
  }

  #look(): void {
    this.#timer = null;
    const { machine, now_ms, onDefect } = this.#options;
    for (const group of this.#ready()) {
      if (machine.features(group).delayed.next_due_ms > now_ms()) continue;
      this.#releasing.add(group);
      this.#release(group)
        .catch(onDefect)
        .finally(() => {
          this.#releasing.delete(group);
          this.#arm();
        });
    }
    this.#arm();
  }

  /** Appends what is due, until it fails or nothing is. */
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
        const line = `group ${group}: ${due.length} delayed items are due and not appended yet: ${error.message}`;
        this.#failures.warn(String(group), {}, line);
        await delay(LOOK_MS, undefined, { ref: false });
        return;
      } finally {
        // What was appended is not there any more.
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
    // All of them, whatever became of the others: what is under way is not proposed again meanwhile.
    const outcomes = await Promise.allSettled(proposals);
    const failed = outcomes.find((outcome) => outcome.status === 'rejected');
    if (failed !== undefined) throw failed.reason;
  }
}
