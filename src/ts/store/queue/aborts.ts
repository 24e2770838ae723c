/**
 * The aborted messages of one group. An abort normally ends its message at once, without a retry or a dead letter. If the
 * message is in flight, its handler decides: an ack still counts, and any other end of the lease ends the message.
 *
 * This file ends the messages. The features decide whether an abort applies, because a workflow may catch or refuse it.
 */
import { SettleAction } from '../../protocol/queues/methods.js';
import type { GroupWithOutcomes, MessageSource } from './lease_group.js';
import { addLostLetter, hasLostHistory } from './lost_history.js';
import type { SparseGroupState } from './sparse_state.js';
import { hasFeature } from './stored_levels.js';
import { type Delivery, DeliveryState } from './tables/delivery.js';
import { ABORTED, LOST } from './tables/lease_numbers.js';
import type { MessageRef, RecordLocation } from './tables/message_ref.js';
import { type Details, NO_DETAILS } from './tables/outcomes.js';
import { LOCATION, NO_RECORD, RowTable } from './tables/row_table.js';

/**
 * The key is the message's id, and the record is the reason. No handler can catch an abort that `is_forced`. One that
 * `awaits_redrive` belongs to a dead letter, and has not changed its outcome yet. That field is 1, or a time by which
 * the letter had moved to the dead-letter queue.
 */
const ABORT = { attempts: 'attempts', is_forced: 'key_hash', awaits_redrive: 'time_ms', ...LOCATION } as const;

/** A new row of `GroupAborts.rows`. */
export interface Abort {
  readonly attempts: number;
  readonly reason: RecordLocation | null;
  readonly is_forced: boolean;
  readonly awaits_redrive: boolean;
}

/** The aborts of one group in one partition. */
export class GroupAborts {
  /** The number of messages that were ever aborted before the group had finished with them. */
  total = 0;
  readonly rows = new RowTable(ABORT);
  /** The ids of the aborted messages that are still delayed. It is derived when it is first needed, and not replicated. */
  #delayed_ids: Set<number> | null = null;
  readonly #source: MessageSource;
  readonly #group: GroupWithOutcomes;
  readonly #sparse: SparseGroupState;

  constructor(source: MessageSource, group: GroupWithOutcomes, sparse: SparseGroupState) {
    this.#source = source;
    this.#group = group;
    this.#sparse = sparse;
  }

  /** Whether a message has been aborted, and has not been acknowledged all the same. */
  has(id: number): boolean {
    return this.rows.count > 0 && this.rows.has(id);
  }

  /** Records an abort. For a message that the group has not finished, `apply` must follow. */
  add(id: number, { attempts, reason, is_forced, awaits_redrive }: Abort): void {
    const { instance, offset, length, checksum } = reason ?? NO_RECORD;
    const flags = { is_forced: Number(is_forced), awaits_redrive: Number(awaits_redrive) };
    this.rows.put({ key: id, attempts, instance, offset, length, checksum, ...flags });
  }

  /** Ends a message that has just been aborted, unless it is in flight. */
  apply(id: number, delivery: Delivery | undefined): void {
    if (delivery?.state === DeliveryState.IN_FLIGHT) {
      for (const ref of this.#source.messages.withId(id)) this.#skip(ref);
      return;
    }
    // The end of the last attempt is unknown, so its start would make the wait look like a part of it.
    this.#sparse.times.remove(id);
    this.endIfAborted(id);
  }

  /** Keeps a message out of the group's replays, and lets the later messages of its key pass it. */
  skipCopies(id: number): void {
    for (const ref of this.#source.copiesOf(id)) this.#skip(ref);
  }

  /** The ids of the aborted ones among a message and the later messages of its key that are in flight with it. */
  inFlightFrom(first: Delivery): number[] {
    const ids: number[] = [];
    if (this.rows.count === 0) return ids;
    for (let each: Delivery | null = first; each?.state === DeliveryState.IN_FLIGHT; each = each.next) {
      if (this.rows.has(each.id)) ids.push(each.id);
    }
    return ids;
  }

  /**
   * Removes an aborted message from the group. A lease that it still has normally remains good for an ack, because its
   * handler may have done the work. That does not hold if the message becomes the dead letter `history_lost`.
   */
  endIfAborted(id: number): void {
    if (!this.has(id)) return;
    const group = this.#group;
    const { messages, features } = this.#source;
    const delivery = group.unsettled.get(id);
    const is_lost = hasLostHistory(this.#source, id);
    if (delivery !== undefined) {
      const may_wait = !is_lost && this.rows.get(id)?.is_forced === 0 && !this.#sparse.awaitsReplay(id);
      const answers = features.hooks.map((feature) => feature.aborting?.(group, delivery, may_wait));
      if (answers.includes('waits')) {
        this.skipCopies(id);
        return;
      }
      group.endLease(delivery, is_lost || answers.includes('refuses_late_ack') ? LOST : ABORTED);
    }
    let withdrawn: MessageRef | undefined;
    for (const ref of messages.withId(id)) {
      this.#skip(ref);
      if (!group.hasYetToSettle(ref.position)) continue;
      group.discardWithoutOutcome(ref);
      withdrawn = ref;
    }
    if (is_lost && withdrawn !== undefined) this.#endAsLostLetter(withdrawn);
    this.#updateDelayed(id);
    this.#sparse.finished(id);
    for (const feature of features.hooks) feature.ended?.(group, id, 'aborted', NO_DETAILS);
    group.onSettled?.(id);
  }

  /** Applies the ack of a lease whose ending is `ABORTED`. */
  acknowledgeLate(id: number, lease: number, result: Details): void {
    const group = this.#group;
    group.leases.end(lease, SettleAction.ACK);
    group.ledger.outcomes.discarded -= 1;
    group.ledger.outcomes.acknowledged += 1;
    const row = this.rows.get(id);
    const ref = this.#source.messages.withId(id).at(-1);
    if (row === undefined || ref === undefined || group.unsettled.get(id) !== undefined) return;
    const attempts = Math.max(1, row.attempts);
    group.outcomes.acknowledge({ ...ref, attempts }, result, group.isRedriven(ref.position));
    this.drop(id);
    this.#sparse.finished(id);
    group.endings.recordTime(ref);
  }

  /** Takes back the abort of a message that has been acknowledged, or whose handler has gone on after it. */
  drop(id: number): void {
    const { messages, lane_groups, sparse, features } = this.#source;
    if (!this.has(id) && !features.hooks.some((feature) => feature.dropCaughtAbort?.(this.#group, id))) return;
    this.rows.remove(id);
    const was_last = !lane_groups.some((group) => group.isAbortRequested(id));
    for (const { position } of messages.withId(id)) {
      this.#sparse.aborted.delete(position);
      if (was_last) sparse?.aborted.delete(position);
    }
  }

  /** Lets the abort of a message take effect that a redrive has just made unfinished. */
  resume(id: number): void {
    const group = this.#group;
    if (!group.isAbortRequested(id)) return;
    this.skipCopies(id);
    const abort = this.rows.get(id);
    const delivery = group.unsettled.get(id);
    // A replay of the message may be running, and then its handler decides.
    if (abort === undefined || delivery?.state === DeliveryState.IN_FLIGHT) return;
    this.rows.put({ ...abort, awaits_redrive: 0 });
    this.apply(id, delivery);
  }

  /** Keeps a message that the group has finished out of its replays. One that was not due then counts as aborted. */
  excludeFromReplays(id: number): void {
    const { delayed, sparse } = this.#source;
    const [first] = this.#source.copiesOf(id);
    this.skipCopies(id);
    // Such a message has yet to get its last position, so only a row by its id lasts.
    const is_not_due = first ? sparse?.purged_delays.due_times.has(first.position) : delayed.table.firstWithId(id);
    if (is_not_due) this.add(id, { attempts: 0, reason: null, is_forced: true, awaits_redrive: false });
  }

  /** Forgets the abort of a message that has left the history, unless a redrive can still bring the message back. */
  forget(id: number): void {
    if (!this.has(id)) return;
    const group = this.#group;
    const { level, sparse } = this.#source;
    const may_return = (this.rows.get(id)?.awaits_redrive ?? 0) > Math.max(1, sparse?.released_ms ?? 0);
    const is_needed = may_return || group.dead.firstWithId(id) !== undefined || group.progressOf(id) !== undefined;
    if (!is_needed || !hasFeature(level, 'lasting_aborts')) this.rows.remove(id);
  }

  // The statistics leave out the delayed messages that the group has aborted. These stay for the other groups.

  /** The number of delayed messages that the group has aborted and not purged. */
  get delayed_count(): number {
    if (this.#delayed_ids === null) {
      const { table } = this.#source.delayed;
      const refs = table.count === 0 ? [] : table.withIds(Array.from(this.rows.range(0), ({ key }) => key));
      this.#delayed_ids = new Set(refs.filter((ref) => this.#group.getsDelayed(ref)).map(({ id }) => id));
    }
    return this.#delayed_ids.size;
  }

  /** Notes that the group has purged or discarded a delayed message, or without an id all of them. */
  delayEnded(id?: number): void {
    if (id === undefined) this.#delayed_ids?.clear();
    else this.#delayed_ids?.delete(id);
  }

  /** Notes that the group now gets other delayed messages, as after a change of its `kinds`. */
  recountDelayed(): void {
    this.#delayed_ids = null;
  }

  #updateDelayed(id: number): void {
    if (this.#delayed_ids === null) return;
    const ref = this.#source.delayed.table.firstWithId(id);
    if (ref !== undefined && this.#group.getsDelayed(ref)) this.#delayed_ids.add(id);
    else this.#delayed_ids.delete(id);
  }

  /** The abort stays with the dead letter, so a redrive runs nothing. */
  #endAsLostLetter(ref: MessageRef): void {
    const abort = this.rows.get(ref.id);
    if (abort === undefined) return;
    this.rows.put({ ...abort, awaits_redrive: 1 });
    addLostLetter(this.#source, this.#group, ref, abort.attempts);
  }

  #skip({ position }: MessageRef): void {
    this.#sparse.aborted.add(position);
    this.#sparse.gaps.add(position);
  }
}
