/**
 * Keeps purges, replays and the expiry from losing the undos of workflows (docs/internals/named-queues.md). The workflows
 * maintain this index, so that the core reads no journal.
 */
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import type { MessageRef } from './message_ref.js';

/** What the journal of a workflow means for the commands that would remove or repeat its message. */
export interface WorkflowMarks {
  /** An abort would undo a step. No drop, cancel or purge removes the message without `force`, and it does not expire. */
  readonly has_open_undos: boolean;
  /** The workflow has had a step with an undo, and is not acknowledged. Only a replay with `new_keys` covers it. */
  readonly blocks_replay: boolean;
}

/** What this file uses of a partition, and of a group. */
interface Copies {
  copiesOf(id: number): MessageRef[];
}
interface Owner {
  undo_marks: UndoMarks | null;
}

/** A set of messages, with the positions of all their references in the partition's table. */
class MarkedMessages {
  readonly ids = new PositionSet();
  readonly positions = new PositionSet();

  set(source: Copies, id: number, is_member: boolean): void {
    const change = is_member ? 'add' : 'delete';
    if (this.ids[change](id)) for (const { position } of source.copiesOf(id)) this.positions[change](position);
  }
}

/** The workflows of one group in one partition, by the two fields of their `WorkflowMarks`. */
export class UndoMarks {
  readonly open = new MarkedMessages();
  readonly blocking_replay = new MarkedMessages();

  /** The size with which the marks count against `STATE_BYTES_MAX`. It is 0 exactly if there are none. */
  get state_bytes(): number {
    const { open, blocking_replay } = this;
    return open.ids.bytes + open.positions.bytes + blocking_replay.ids.bytes + blocking_replay.positions.bytes;
  }

  /** Notes a reference that a redrive has added to the partition's table, for any group. */
  redriven({ id, position }: MessageRef): void {
    for (const { ids, positions } of [this.open, this.blocking_replay]) if (ids.has(id)) positions.add(position);
  }

  /** Forgets a position that has left the partition's table. */
  removed(position: number): void {
    this.open.positions.delete(position);
    this.blocking_replay.positions.delete(position);
  }

  /** Writes the ids and the positions of `open`, and then those of `blocking_replay`. */
  encode(writer: SectionWriter): void {
    for (const set of this.#sets()) set.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (const set of this.#sets()) set.decode(reader);
  }

  #sets(): PositionSet[] {
    return [this.open, this.blocking_replay].flatMap(({ ids, positions }) => [ids, positions]);
  }
}

/** Returns the marks of a group, and creates them if necessary. */
export function useUndoMarks(group: Owner): UndoMarks {
  group.undo_marks ??= new UndoMarks();
  return group.undo_marks;
}

/** Updates the marks of a workflow. Call it whenever its journal may have changed them, and before the message dies. */
export function markUndos(
  source: Copies,
  group: Owner,
  id: number,
  { has_open_undos, blocks_replay }: WorkflowMarks,
): void {
  if (group.undo_marks === null && !has_open_undos && !blocks_replay) return;
  const marks = useUndoMarks(group);
  marks.open.set(source, id, has_open_undos);
  marks.blocking_replay.set(source, id, blocks_replay);
}

/** Whether an abort of a message would undo a step in a group. */
export function hasOpenUndos({ undo_marks }: Owner, id: number): boolean {
  return undo_marks?.open.ids.has(id) === true;
}

/** The positions of a group's waiting and taken messages that have no open undos. It is undefined if that is all of them. */
export function removablePositions(
  group: Owner & Record<'in_backlog' | 'taken', PositionSet>,
): PositionSet | undefined {
  const { undo_marks, in_backlog, taken } = group;
  if (undo_marks === null || undo_marks.open.positions.count === 0) return undefined;
  const positions = new PositionSet().addAll(in_backlog).addAll(taken);
  const { count } = positions;
  return positions.deleteAll(undo_marks.open.positions).count < count ? positions : undefined;
}
