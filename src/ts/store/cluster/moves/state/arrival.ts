import { viewOf } from '../../../../common/encoding/data_view.js';
import { PhxError } from '../../../../errors.js';
import { decode, encode, type Move, type MoveCommand } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import type { CommandContext } from '../../../queue/command.js';
import { itemChecksum } from '../../../shared/item_checksum.js';
import { SectionReader, type SectionWriter } from '../../../shared/sections.js';
import { decodeMovedState, encodeMovedState, type MovedState } from './moved_state.js';
import type { CopyId } from './placements.js';
import { comparePlaces, RecordMap } from './record_map.js';
/** The copy of a partition that a move builds in its target. No request can see it. */
export class Arrival {
  move: Move;
  readonly records = new RecordMap();
  /** Set once the copy has all records and the state, and refers only to the target's log. */
  complete: MovedState | null = null;
  /** The parts of the encoded state so far, and their checksum. */
  #parts: Uint8Array[] = [];
  #checksum = 0;

  constructor(move: Move) {
    this.move = move;
  }

  get id(): CopyId {
    return { queue_uid: this.move.queue_uid, queue_id: this.move.to_number };
  }

  get state_bytes(): number {
    return this.records.state_bytes + this.#part_bytes + (this.complete?.partition.state_bytes ?? 0);
  }

  get #part_bytes(): number {
    return this.#parts.reduce((sum, { length }) => sum + length, 0);
  }

  /** Continues with a later epoch of the move. The records stay valid, but the source has changed its state. */
  restart(move: Move): void {
    this.move = move;
    this.complete = null;
    this.#parts = [];
  }

  /** Adds the next records. Throws QueueError for any others, such as those of a repeated command. */
  addRecords(command: MoveCommand, now: CommandContext): void {
    const places = command.instances.map((instance, index) => ({ instance, offset: command.offsets[index] ?? 0 }));
    const is_ascending = places.every(
      (place, index) => comparePlaces(place, places[index - 1] ?? this.records.last) > 0,
    );
    if (command.offset !== this.records.count || !is_ascending) throw outOfStep();
    this.records.add(command, now);
  }

  /** Adds the next part of the state. A new master of the source starts again, because its bytes may differ. */
  addState({ offset, state, checksum }: MoveCommand): void {
    if (this.complete !== null) return;
    if (offset === 0) [this.#parts, this.#checksum] = [[], 0];
    if (offset !== this.#part_bytes || checksum !== stateChecksum(this.#checksum, state)) throw outOfStep();
    this.#checksum = checksum;
    this.#parts.push(new Uint8Array(state));
  }

  /** Verifies the state and every record, and points the references to the copies. Throws QueueError. */
  finish({ offset, checksum }: MoveCommand): void {
    if (this.complete !== null) return;
    if (offset !== this.#part_bytes || checksum !== this.#checksum) throw outOfStep();
    const moved = this.#decodeState(Buffer.concat(this.#parts));
    const { partition } = moved;
    checkArgument(
      partition.queue.queue_uid === this.move.queue_uid && partition.index === this.move.index,
      'the copied state belongs to another partition',
    );
    for (const { refs } of partition.tables()) this.records.redirect(refs);
    // A group has its own copy of the reference to each message that it has taken.
    for (const { unsettled, taken } of partition.shared?.groups ?? []) {
      for (const position of taken.from(0)) {
        const ref = partition.messages.get(position);
        if (ref !== undefined) unsettled.relocate(ref);
      }
    }
    this.complete = moved;
    this.#parts = [];
  }

  /** Writes `Move | records | checksum u32 | bytes u32, state so far | is complete u32`, and then a complete state. */
  encode(writer: SectionWriter): void {
    this.records.encode(writer.sized(encode('Move', this.move)));
    writer.reserve(12);
    writer.u32(this.#checksum).u32(this.#part_bytes);
    for (const part of this.#parts) writer.attach(part);
    writer.u32(Number(this.complete !== null));
    if (this.complete !== null) encodeMovedState(this.complete, writer);
  }

  /** Throws LOG_CORRUPT. */
  static decode(reader: SectionReader): Arrival {
    const arrival = new Arrival(decode('Move', reader.sized()));
    arrival.records.decode(reader);
    arrival.#checksum = reader.u32();
    arrival.#parts = [new Uint8Array(reader.sized())];
    if (reader.u32() !== 0) arrival.complete = decodeMovedState(reader, arrival.move.to_number);
    return arrival;
  }

  /** A malformed state must end the move and not the replicas, which would fail on it again at every start. */
  #decodeState(bytes: Uint8Array): MovedState {
    try {
      const reader = new SectionReader(bytes, 'snapshot');
      const moved = decodeMovedState(reader, this.move.to_number);
      reader.end();
      return moved;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      throw new QueueError('invalid_argument', `the copied state is malformed: ${error.message}`);
    }
  }
}

/** Continues the checksum of a state with its next part. It starts at 0. */
export function stateChecksum(before: number, part: Uint8Array): number {
  return (Math.imul(before, 0x0100_0193) ^ itemChecksum(viewOf(part), 0, part.length)) >>> 0;
}

/** The refusal of a step of a move that is late, repeated or early. The sender reads the status again. */
export function outOfStep(): QueueError {
  return new QueueError('queue_in_use', 'the step does not match the progress of the move');
}
