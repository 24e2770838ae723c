/** The snapshot section "moves" is a MovesSection of proto/moves.proto. */
import { decode, encode, type Move, type MovesChange } from '../../../../protocol/messages.js';

/** The catalog's record of the unfinished moves. */
export class MoveList {
  /** By id, oldest first. */
  readonly by_id = new Map<number, Move>();
  /** The number of times that a partition has got another placement. A backup compares it around its cuts. */
  switch_count = 0;
  /** Set from a restore until the catalog has learnt the placements of all stores. */
  is_restored = false;
  /**
   * By uid, the restored queues whose partitions may be newer, with the version that each had before the restore. The
   * catalog neither changes nor installs such a queue until it has compared it with its partitions.
   */
  readonly restored_versions = new Map<number, number>();

  /** The move of a partition, if it has one. */
  of(queue_uid: number, index: number): Move | undefined {
    for (const move of this.by_id.values()) if (move.queue_uid === queue_uid && move.index === index) return move;
    return undefined;
  }

  apply({ put, remove, switches, is_reconciled, compared_queue }: MovesChange): void {
    for (const move of put) this.by_id.set(move.id, move);
    this.by_id.delete(remove);
    if (switches) this.switch_count += 1;
    if (is_reconciled) this.is_restored = false;
    this.restored_versions.delete(compared_queue);
  }

  encode(): Uint8Array[] {
    const { by_id, switch_count, is_restored, restored_versions } = this;
    if (by_id.size + switch_count + restored_versions.size === 0 && !is_restored) return [];
    const restored_queues = Array.from(restored_versions, ([queue_uid, version]) => ({ queue_uid, version }));
    return [encode('MovesSection', { moves: [...by_id.values()], switch_count, is_restored, restored_queues })];
  }

  /** Fills an empty list from the section, which may be absent. */
  decode(section: Uint8Array | undefined): void {
    if (section === undefined) return;
    const { moves, switch_count, is_restored, restored_queues } = decode('MovesSection', section);
    for (const move of moves) this.by_id.set(move.id, move);
    this.switch_count = switch_count;
    this.is_restored = is_restored;
    for (const { queue_uid, version } of restored_queues) this.restored_versions.set(queue_uid, version);
  }
}
