/**
 * The positions of a lease group's unsettled messages, and what the scheduler knows about them.
 *
 * `Unsettled` (../tables/unsettled.ts) has the leases and retries, and reports each change of a message to this class. Normally
 * the scheduler learns of the change at once. After a replay it has forgotten all messages, so this class ignores the
 * changes of a message until replay.ts has scheduled that message again.
 */
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import { type Delivery, DeliveryState } from '../tables/delivery.js';
import { type Place, placeOf, type UnsettledListener } from '../tables/unsettled.js';
import type { Backlog } from './backlog.js';
import type { Scheduler, TenantCount } from './scheduler.js';

/** The messages that a group has taken from its backlog, and that are in flight or wait for a retry. */
export class TakenMessages implements UnsettledListener {
  /** The positions of the messages in the partition's table. Only this class changes them. */
  readonly positions = new PositionSet();
  /** The messages and placeholders that are unscheduled. After a replay, they may also be in the backlog. */
  readonly #unscheduled = new PositionSet();
  readonly #scheduler: Scheduler;
  readonly #backlog: Pick<Backlog, 'offerSuccessor'>;

  constructor(scheduler: Scheduler, backlog: Pick<Backlog, 'offerSuccessor'>) {
    this.#scheduler = scheduler;
    this.#backlog = backlog;
  }

  /** The size with which the two sets count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.positions.bytes + this.#unscheduled.bytes;
  }

  /** Whether some messages or placeholders are unscheduled. */
  get is_behind(): boolean {
    return this.#unscheduled.count > 0;
  }

  /** The lowest unscheduled position, or Infinity. */
  get first_unscheduled(): number {
    return this.#unscheduled.first;
  }

  moved(delivery: Delivery, from: Place | null, to: Place | null): void {
    const { lane, position } = delivery;
    if (from === null) this.positions.add(position);
    else if (to === null) this.positions.delete(position);
    if (this.#unscheduled.count > 0 && this.#unscheduled.has(position)) {
      if (to === null && delivery.state !== DeliveryState.PLACEHOLDER) this.#unscheduled.delete(position);
      return;
    }
    if (from === 'ready') this.#scheduler.withdraw(lane, position);
    this.#scheduler.count(lane, countOf(from), countOf(to));
    if (to === 'ready') this.#scheduler.offer(lane, position, false);
  }

  unblocked(position: number): void {
    this.#backlog.offerSuccessor(position);
  }

  /** Adds a run that has just been leased. `Unsettled` does not report the messages of a run. */
  runLeased(first: number, last: number): void {
    this.positions.addRange(first, last);
    this.#scheduler.serveRange(first, last);
  }

  /** Removes a run of `count` messages that have just been acknowledged. */
  runAcknowledged(first: number, last: number, count: number): void {
    this.positions.deleteRange(first, last);
    this.#scheduler.count(0, 'in_flight', null, count);
  }

  /** Marks all messages and these placeholders as unscheduled. The caller clears the scheduler. */
  unschedule(placeholders: PositionSet): void {
    this.#unscheduled.addAll(this.positions).addAll(placeholders);
  }

  /** Tells the scheduler about the message that was unscheduled at a position. */
  schedule(position: number, delivery: Delivery): void {
    this.#unscheduled.delete(position);
    const place = delivery.is_slot_freed ? 'backoff' : placeOf(delivery.state, delivery.previous !== null);
    this.moved(delivery, null, place);
  }

  /** Notes that a placeholder needs no more scheduling. The scheduler does not count placeholders. */
  skipPlaceholder(position: number): void {
    this.#unscheduled.delete(position);
  }

  /** Whether the message or placeholder at a position is unscheduled. */
  isUnscheduled(position: number): boolean {
    return this.#unscheduled.has(position);
  }

  /** Like `skipPlaceholder`, for many positions. It leaves out those that have a taken message. */
  skipPlaceholders(positions: PositionSet): void {
    this.#unscheduled.deleteAll(positions.without(this.positions));
  }

  /** Forgets all messages. The caller clears the scheduler. */
  clear(): void {
    this.positions.clear();
    this.#unscheduled.clear();
  }

  /** Writes all positions, and then the unscheduled ones. */
  encode(writer: SectionWriter): void {
    this.positions.encode(writer);
    this.#unscheduled.encode(writer);
  }

  decode(reader: SectionReader): void {
    this.positions.decode(reader);
    this.#unscheduled.decode(reader);
  }
}

/** A message that waits for its key counts as ready for its tenant. */
function countOf(place: Place | null): TenantCount | null {
  return place === 'blocked' ? 'ready' : place;
}
