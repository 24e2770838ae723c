/**
 * A partition's shares of the limits that cover its whole queue: `max_bytes`, and the `concurrency` of each group. They
 * start equal, and a master moves them to the partitions that need them (../features/shares/master/balancer.ts).
 */
import type { ShareCommand } from '../../protocol/messages.js';
import type { SectionReader, SectionWriter } from '../shared/sections.js';

/** Stands for `max_bytes` wherever a group's id would stand for its `concurrency`. */
export const MAX_BYTES_ID = 0;

/** A share that a round of balancing has set. */
interface Share {
  readonly round: number;
  /** The limit at that time. */
  readonly limit: number;
  readonly share: number;
}

/** The share of the partition with an index, if all get the same. The first partitions get the remainder. */
export function equalShare(limit: number, partitions: number, index: number): number {
  return Math.floor(limit / partitions) + Number(index < limit % partitions);
}

/** The shares of one partition that balancing has set, by group id. */
export class LimitShares {
  readonly #shares = new Map<number, Share>();

  /** The share of a limit, or undefined if no round has set one. It follows a changed limit in proportion. */
  of(group_id: number, limit: number): number | undefined {
    const set = this.#shares.get(group_id);
    if (set === undefined || set.limit === limit) return set?.share;
    return Math.floor(set.share * (limit / set.limit));
  }

  /** The last round that the partition has joined, or 0. */
  roundOf(group_id: number): number {
    return this.#shares.get(group_id)?.round ?? 0;
  }

  /**
   * Applies a step of a round, unless a later round has begun. The first step may lower the `current` share, and the
   * second may raise it. A first step that comes twice is refused too, because two masters may choose the same number.
   */
  apply(group_id: number, { round, limit, share, is_raise }: ShareCommand, current: number): boolean {
    const last_round = this.roundOf(group_id);
    if (is_raise ? round !== last_round : round <= last_round) return false;
    this.#shares.set(group_id, { round, limit, share: is_raise ? share : Math.min(share, current) });
    return true;
  }

  forget(group_id: number): void {
    this.#shares.delete(group_id);
  }

  /** Writes `count u32 | count x (group id u32 | round, limit, share: 3 x u64)`. */
  encode(writer: SectionWriter): void {
    writer.reserve(4 + 28 * this.#shares.size);
    writer.u32(this.#shares.size);
    for (const [group_id, { round, limit, share }] of this.#shares)
      writer.u32(group_id).u64(round).u64(limit).u64(share);
  }

  static decode(reader: SectionReader): LimitShares {
    const decoded = new LimitShares();
    for (let left = reader.u32(); left > 0; left -= 1) {
      decoded.#shares.set(reader.u32(), { round: reader.u64(), limit: reader.u64(), share: reader.u64() });
    }
    return decoded;
  }
}
