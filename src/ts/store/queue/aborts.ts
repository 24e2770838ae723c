import { SettleAction } from '../../protocol/queues/methods.js';
import { AbortState } from '../features/workflows/state/aborts.js';
import { deferAbort } from '../features/workflows/state/deferred_aborts.js';
import { finishRestart } from '../features/workflows/state/restarts.js';
import type { SectionReader, SectionWriter } from '../shared/sections.js';
import { PositionSet } from './collections/position_set.js';
import type { LaneGroup } from './lanes/lane_group.js';
import { addLostLetter, hasLostHistory } from './lost_history.js';
import type { Partition } from './partition.js';
import { hasFeature } from './stored_levels.js';
import { type Delivery, DeliveryState } from './tables/delivery.js';
import { ABORTED, LOST } from './tables/lease_numbers.js';
import type { MessageRef, RecordLocation } from './tables/message_ref.js';
import type { Details } from './tables/outcomes.js';
import { LOCATION, locationOf, NO_RECORD, RowTable } from './tables/row_table.js';

/**
 * The key is the message's id, and the record is the reason. No handler can catch an abort that `is_forced`. One that
 * `awaits_redrive` belongs to a dead letter, and has not changed its outcome yet. That field is 1, or a time by which
 * the letter had moved to the dead-letter queue.
 */
const ABORT = { attempts: 'attempts', is_forced: 'key_hash', awaits_redrive: 'time_ms', ...LOCATION } as const;
/** The start and the end of a message's last attempt, or 0. The key is the message's id. */
const TIMES = { started_ms: 'key_hash', finished_ms: 'time_ms' } as const;

/** The aborts of one group in one partition, and the times of its attempts. */
export class GroupControl {
  /** The number of messages that were aborted before the group had finished with them. */
  abort_count = 0;
  /** The aborted messages, by id, with their attempts and reasons. While one is in flight, its handler decides. */
  readonly aborts = new RowTable(ABORT);
  /** The positions that a replay leaves out. */
  readonly aborted = new PositionSet();
  /** The positions that an abort or a purge has ended out of turn. An earlier message of their key may still wait. */
  readonly gaps = new PositionSet();
  /** The positions whose journals a replay has yet to clear. */
  readonly replayed = new PositionSet();
  /** With `keep_results`: the times of each message's last attempt. */
  readonly times = new RowTable(TIMES);
  /** The ids of the aborted messages that are still delayed. It is derived when it is first needed, and not replicated. */
  #aborted_delays: Set<number> | null = null;
  readonly #partition: Partition;
  readonly #group: LaneGroup;

  constructor(partition: Partition, group: LaneGroup) {
    this.#partition = partition;
    this.#group = group;
  }

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const set_bytes = this.aborted.bytes + this.gaps.bytes + this.replayed.bytes;
    return this.aborts.state_bytes + this.times.state_bytes + set_bytes;
  }

  /** The number of delayed messages that the group has aborted and not purged. They stay for the other groups. */
  get aborted_delay_count(): number {
    if (this.#aborted_delays === null) {
      const { table } = this.#partition.delayed;
      const refs = table.count === 0 ? [] : table.withIds(Array.from(this.aborts.range(0), ({ key }) => key));
      this.#aborted_delays = new Set(refs.filter((ref) => this.#isCounted(ref)).map(({ id }) => id));
    }
    return this.#aborted_delays.size;
  }

  /** Notes that the group has purged or discarded a delayed message, or without an id all of them. */
  delayEnded(id?: number): void {
    if (id === undefined) this.#aborted_delays?.clear();
    else this.#aborted_delays?.delete(id);
  }

  /** Notes that the group now counts other delayed messages, as after a change of its `kinds`. */
  recountDelayed(): void {
    this.#aborted_delays = null;
  }

  /** Whether a message has been aborted, and has not been acknowledged all the same. */
  isAborted(id: number): boolean {
    return this.aborts.count > 0 && this.aborts.has(id);
  }

  /**
   * Aborts a message that the group has not finished. One that is in flight keeps its lease. Unless the abort is forced,
   * a workflow that catches aborts is only woken. Returns false if the message was aborted already, or if the abort
   * is too late.
   */
  abort(id: number, reason: RecordLocation | null, is_forced = false): boolean {
    const group = this.#group;
    // A redrive may have yet to take back an earlier abort, and would then take this one with it.
    finishRestart(group, id);
    const delivery = group.unsettled.get(id);
    const earlier = this.aborts.get(id);
    if (earlier !== undefined) {
      if (is_forced) this.aborts.put({ ...earlier, is_forced: 1 });
      return false;
    }
    const { workflows } = group;
    if (!is_forced && workflows?.undos.isTooLate(group, id)) return false;
    const caught = workflows?.aborts.of(group, id);
    const is_first = caught === undefined || caught.state === AbortState.none;
    this.abort_count += Number(is_first);
    if (this.#catchesAbort(id) && !is_forced && !this.#awaitsReplay(id)) {
      if (!is_first) {
        workflows?.aborts.repeat(group, id);
        return false;
      }
      workflows?.aborts.request(group, id, reason);
      for (const ref of this.#partition.copiesOf(id)) this.#skip(ref);
      if (delivery?.state === DeliveryState.BACKOFF) group.unsettled.wake(delivery, this.#partition.wall_ms);
      return true;
    }
    const { instance, offset, length, checksum } = reason ?? locationOf(caught ?? NO_RECORD) ?? NO_RECORD;
    const attempts = delivery?.attempts ?? 0;
    workflows?.aborts.forget(group, id);
    this.aborts.put({
      key: id,
      attempts,
      is_forced: Number(is_forced),
      awaits_redrive: 0,
      instance,
      offset,
      length,
      checksum,
    });
    workflows?.undos.publish(group, id);
    if (delivery?.state !== DeliveryState.IN_FLIGHT) {
      // The end of the last attempt is unknown, so its start would make the wait look like a part of it.
      this.times.remove(id);
      this.endIfAborted(id);
    } else for (const ref of this.#partition.messages.withId(id)) this.#skip(ref);
    return true;
  }

  /**
   * Gives a dead letter an abort, and leaves it dead. A redrive then ends it, or delivers it only for its clean-up. The
   * letter may have moved to the dead-letter queue, but must not be unfinished in the group. Returns false if it was
   * aborted already. Needs `lasting_aborts`.
   */
  markDead(id: number, reason: RecordLocation | null, is_forced = false): boolean {
    const group = this.#group;
    const { workflows } = group;
    // A forced abort ends a workflow whose undo keeps failing.
    const skips_undos =
      is_forced && workflows?.undos.has(workflows.journals.get(group, id)) && workflows.aborts.forget(group, id);
    if (group.isAbortRequested(id)) return false;
    this.abort_count += Number(!skips_undos);
    if (!is_forced && this.#catchesAbort(id)) workflows?.aborts.request(group, id, reason, true);
    else {
      const { instance, offset, length, checksum } = reason ?? NO_RECORD;
      const attempts = (group.dead.firstWithId(id) ?? group.outcomes.summary(id))?.attempts ?? 0;
      this.aborts.put({
        key: id,
        attempts,
        is_forced: Number(is_forced),
        awaits_redrive: 1,
        instance,
        offset,
        length,
        checksum,
      });
      workflows?.undos.publish(group, id);
    }
    for (const ref of this.#partition.copiesOf(id)) this.#skip(ref);
    // Its dead children may be redriven before it is.
    group.workflows?.abortChildrenOf(group, id);
    return true;
  }

  /** Keeps the abort of a letter that moves to the dead-letter queue, or has moved, for as long as a journal would stay. */
  keepForReturn(id: number): void {
    const partition = this.#partition;
    const abort = this.aborts.get(id);
    if (!abort?.awaits_redrive || !hasFeature(partition.level, 'aborts_of_moved_letters')) return;
    this.aborts.put({ ...abort, awaits_redrive: partition.wall_ms });
    partition.useControl().useWorkflows().forwarded_ms = partition.wall_ms;
  }

  /** Lets the abort of a message take effect that a redrive has just made unfinished. */
  resumeAbort(id: number): void {
    const group = this.#group;
    if (!group.isAbortRequested(id)) return;
    group.workflows?.aborts.redriven(group, id);
    for (const ref of this.#partition.copiesOf(id)) this.#skip(ref);
    const abort = this.aborts.get(id);
    // A replay of the message may be running, and then its handler decides.
    if (abort === undefined || group.unsettled.get(id)?.state === DeliveryState.IN_FLIGHT) return;
    this.aborts.put({ ...abort, awaits_redrive: 0 });
    this.times.remove(id);
    this.endIfAborted(id);
  }

  /** Makes a caught abort pending again, because a redrive has removed its failure. Below level 7, the abort ends. */
  uncatchAbort(id: number): void {
    if (hasFeature(this.#partition.level, 'lasting_aborts')) this.#group.workflows?.aborts.uncatch(this.#group, id);
    else this.dropAbort(id);
  }

  /** Forgets a message that has left the history. Its abort stays while a redrive can bring it back. */
  forget(id: number): void {
    const group = this.#group;
    this.times.remove(id);
    const lasts = this.isAborted(id) && hasFeature(this.#partition.level, 'lasting_aborts');
    if (lasts && (group.dead.firstWithId(id) || group.workflows?.journals.get(group, id))) return;
    const moved_ms = lasts ? (this.aborts.get(id)?.awaits_redrive ?? 0) : 0;
    if (moved_ms > Math.max(1, group.workflows?.released_ms ?? 0)) return;
    this.aborts.remove(id);
  }

  /** The ids of the aborted ones among a message and the later messages of its key that are in flight with it. */
  abortedFrom(first: Delivery): number[] {
    const ids: number[] = [];
    if (this.aborts.count === 0) return ids;
    for (let each: Delivery | null = first; each?.state === DeliveryState.IN_FLIGHT; each = each.next) {
      if (this.aborts.has(each.id)) ids.push(each.id);
    }
    return ids;
  }

  /**
   * Removes an aborted message from the group. A lease that it still has remains good for an ack, unless the message
   * has begun its undos, or becomes the dead letter `history_lost`. A parent may wait for its children first.
   */
  endIfAborted(id: number): void {
    if (!this.isAborted(id)) return;
    const group = this.#group;
    const delivery = group.unsettled.get(id);
    const is_lost = hasLostHistory(this.#partition, id);
    const may_defer = !is_lost && this.aborts.get(id)?.is_forced === 0 && !this.#awaitsReplay(id);
    if (delivery !== undefined && may_defer && deferAbort(group, delivery)) {
      for (const ref of this.#partition.copiesOf(id)) this.#skip(ref);
      return;
    }
    const is_undoing = group.workflows?.undos.isUndoing(group.workflows.journals.get(group, id));
    if (delivery !== undefined) group.endLease(delivery, is_lost || is_undoing ? LOST : ABORTED);
    let withdrawn: MessageRef | undefined;
    for (const ref of this.#partition.messages.withId(id)) {
      this.#skip(ref);
      if (!group.hasYetToSettle(ref.position)) continue;
      group.discardWithoutOutcome(ref);
      withdrawn = ref;
    }
    if (is_lost && withdrawn !== undefined) this.#endAsLostLetter(withdrawn);
    if (this.#aborted_delays !== null) {
      if (this.#isCounted(this.#partition.delayed.table.firstWithId(id))) this.#aborted_delays.add(id);
      else this.#aborted_delays.delete(id);
    }
    this.finished(id);
    group.workflows?.ended(group, id, 'aborted');
    group.onSettled?.(id);
  }

  /** Applies the ack of a lease whose ending is `ABORTED`. */
  acknowledgeLate(id: number, lease: number, result: Details): void {
    const group = this.#group;
    group.leases.end(lease, SettleAction.ACK);
    group.ledger.outcomes.discarded -= 1;
    group.ledger.outcomes.acknowledged += 1;
    const row = this.aborts.get(id);
    const ref = this.#partition.messages.withId(id).at(-1);
    if (row === undefined || ref === undefined || group.unsettled.get(id) !== undefined) return;
    const attempts = Math.max(1, row.attempts);
    group.outcomes.acknowledge({ ...ref, attempts }, result, group.isRedriven(ref.position));
    this.dropAbort(id);
    this.finished(id);
    group.endings.recordTime(ref);
  }

  /** Forgets the abort of a message that has been acknowledged, or whose handler has gone on after it. */
  dropAbort(id: number): void {
    if (!this.isAborted(id) && !this.#group.workflows?.aborts.forget(this.#group, id)) return;
    const { messages, groups, control } = this.#partition;
    this.aborts.remove(id);
    const was_last = ![...groups.values()].some((group) => group.isAbortRequested(id));
    for (const { position } of messages.withId(id)) {
      this.aborted.delete(position);
      if (was_last) control?.aborted.delete(position);
    }
  }

  /** Records that an attempt begins, if the group keeps times. */
  started(id: number): void {
    if (this.#group.keeps_times) this.times.put({ key: id, started_ms: this.#partition.wall_ms, finished_ms: 0 });
    else this.times.remove(id);
  }

  /** Records that the group has finished with a message, if it keeps times. */
  finished(id: number): void {
    if (!this.#group.keeps_times) return;
    this.times.put({ key: id, started_ms: this.times.get(id)?.started_ms ?? 0, finished_ms: this.#partition.wall_ms });
  }

  /** Writes `abort_count u64`, the aborts, the three sets and the times. */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.u64(this.abort_count);
    for (const part of [this.aborts, this.aborted, this.gaps, this.replayed, this.times]) part.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.abort_count = reader.u64();
    for (const part of [this.aborts, this.aborted, this.gaps, this.replayed, this.times]) part.decode(reader);
  }

  /** Keeps a message that the group has finished out of its replays. One that was not due then counts as aborted. */
  excludeFromReplays(id: number): void {
    const { delayed, control } = this.#partition;
    const copies = this.#partition.copiesOf(id);
    for (const ref of copies) this.#skip(ref);
    // Such a message has yet to get its last position, so only a mark by its id lasts.
    const is_not_due = copies[0]
      ? control?.purged_delays.due_times.has(copies[0].position)
      : delayed.table.firstWithId(id);
    if (is_not_due) this.aborts.put({ key: id, attempts: 0, is_forced: 1, awaits_redrive: 0, ...NO_RECORD });
  }

  /** Whether a replay is about to end a message's lease, and to clear its journal. */
  isBeingReplayed(id: number): boolean {
    return this.#group.is_behind && this.#awaitsReplay(id);
  }

  /** Whether a worker has to get the abort of a message. After its last undo, a workflow has nothing left to do. */
  #catchesAbort(id: number): boolean {
    const group = this.#group;
    const { workflows } = group;
    if (workflows?.aborts.of(group, id) === undefined) return false;
    return workflows.undos.of(workflows.journals.get(group, id))?.is_done !== true;
  }

  /** A replay that has yet to clear a journal would clear its abort too. */
  #awaitsReplay(id: number): boolean {
    return this.replayed.count > 0 && this.#partition.copiesOf(id).some(({ position }) => this.replayed.has(position));
  }

  /** The abort stays with the dead letter, so a redrive runs nothing. */
  #endAsLostLetter(ref: MessageRef): void {
    const abort = this.aborts.get(ref.id);
    if (abort === undefined) return;
    this.aborts.put({ ...abort, awaits_redrive: 1 });
    addLostLetter(this.#partition, this.#group, ref, abort.attempts);
  }

  #isCounted(delayed: MessageRef | undefined): boolean {
    return delayed !== undefined && this.#group.getsDelayed(delayed);
  }

  #skip({ position }: MessageRef): void {
    this.aborted.add(position);
    this.gaps.add(position);
  }
}
