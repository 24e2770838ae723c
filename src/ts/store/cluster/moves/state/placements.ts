/**
 * The snapshot section "placements":
 *
 *   count u32 | count x (bytes u32, a LocalPlacement of proto/moves.proto) | arrivals u32 | arrivals x Arrival
 */

import { decode, encode, type LocalPlacement } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { MovedError } from '../../../../protocol/queues/placement.js';
import type { Partition } from '../../../queue/partition.js';
import { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { Arrival } from './arrival.js';

/** Identifies a copy of a partition within its store. */
export type CopyId = Pick<LocalPlacement, 'queue_uid' | 'queue_id'>;

/** The refusal of a copy that must not serve at the moment. */
export class SuspendedError extends QueueError {
  constructor(detail: string) {
    super('unavailable', detail);
  }
}

/** What one Paxos group knows about partitions that move or have moved. It has nothing on any other partition. */
export class Placements {
  readonly #placements = new Map<string, LocalPlacement>();
  /** The same placements, by queue uid. */
  readonly #of_queues = new Map<number, LocalPlacement[]>();
  readonly #arrivals = new Map<string, Arrival>();

  /** The size of the arriving copies in a checkpoint. */
  get arriving_bytes(): number {
    return this.arrivals().reduce((sum, { state_bytes }) => sum + state_bytes, 0);
  }

  values(): Iterable<LocalPlacement> {
    return this.#placements.values();
  }

  ofQueue(queue_uid: number): readonly LocalPlacement[] {
    return this.#of_queues.get(queue_uid) ?? [];
  }

  arrivals(): Arrival[] {
    return [...this.#arrivals.values()];
  }

  find(id: CopyId): LocalPlacement | undefined {
    return this.#placements.size === 0 ? undefined : this.#placements.get(keyOf(id));
  }

  /** Like `find`, but adds a placement with the epoch 0 if there is none. */
  ensure({ queue_uid, queue_id }: CopyId): LocalPlacement {
    return (
      this.find({ queue_uid, queue_id }) ??
      this.#add({ ...decode('LocalPlacement', new Uint8Array(0)), queue_uid, queue_id })
    );
  }

  arrival(id: CopyId): Arrival | undefined {
    return this.#arrivals.size === 0 ? undefined : this.#arrivals.get(keyOf(id));
  }

  addArrival(arrival: Arrival): void {
    this.#arrivals.set(keyOf(arrival.id), arrival);
  }

  removeArrival(id: CopyId): void {
    this.#arrivals.delete(keyOf(id));
  }

  /** Whether a partition is frozen for a move. */
  isFrozen({ queue: { queue_uid }, queue_id }: Partition): boolean {
    return Boolean(this.find({ queue_uid, queue_id })?.frozen_for);
  }

  /** Whether a partition is frozen or unconfirmed. */
  isSuspended({ queue: { queue_uid }, queue_id }: Partition): boolean {
    const placement = this.find({ queue_uid, queue_id });
    return placement !== undefined && (placement.frozen_for !== 0 || placement.is_unconfirmed);
  }

  /** The error for the requests and commands of a copy, or null if no move or restore keeps it from serving. */
  refusalOf(id: CopyId): QueueError | null {
    if (this.#placements.size === 0 && this.#arrivals.size === 0) return null;
    const placement = this.find(id);
    if (placement?.moved_to !== undefined) return new MovedError(placement.moved_to);
    if (placement?.frozen_for || this.arrival(id))
      return new SuspendedError('the partition is moving to another store');
    if (placement?.is_unconfirmed) {
      return new SuspendedError('the store was restored, and waits for the catalog to confirm its partitions');
    }
    if (placement?.is_missing !== true) return null;
    const remedy = 'restore a backup that has it, or start it empty with "phxqueue queue move --accept-loss"';
    return new QueueError('unavailable', `the data of a moved partition is missing after a restore: ${remedy}`);
  }

  /** Forgets a deleted queue. */
  close(queue_uid: number): void {
    for (const each of this.ofQueue(queue_uid)) this.#placements.delete(keyOf(each));
    this.#of_queues.delete(queue_uid);
    for (const { id } of this.arrivals()) if (id.queue_uid === queue_uid) this.removeArrival(id);
  }

  encode(): Uint8Array[] {
    if (this.#placements.size + this.#arrivals.size === 0) return [];
    const writer = new SectionWriter(4).u32(this.#placements.size);
    for (const placement of this.values()) writer.sized(encode('LocalPlacement', placement));
    writer.reserve(4);
    writer.u32(this.#arrivals.size);
    for (const arrival of this.arrivals()) arrival.encode(writer);
    return writer.parts();
  }

  /** Fills an empty collection from the section, which may be absent. Throws LOG_CORRUPT. */
  decode(section: Uint8Array | undefined): void {
    if (section === undefined) return;
    const reader = new SectionReader(section, 'snapshot');
    for (let left = reader.u32(); left > 0; left -= 1) this.#add(decode('LocalPlacement', reader.sized()));
    for (let left = reader.u32(); left > 0; left -= 1) this.addArrival(Arrival.decode(reader));
    reader.end();
  }

  #add(placement: LocalPlacement): LocalPlacement {
    this.#placements.set(keyOf(placement), placement);
    this.#of_queues.set(placement.queue_uid, [...this.ofQueue(placement.queue_uid), placement]);
    return placement;
  }
}

function keyOf({ queue_uid, queue_id }: CopyId): string {
  return `${queue_uid}:${queue_id}`;
}
