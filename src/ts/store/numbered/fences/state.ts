/**
 * The snapshot section "fences":
 *
 *   fences u32 | fences x (queue i32, consumer group u32, token u64), by ascending queue and consumer group
 */
import { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { Fence } from './command.js';

const FENCE_BYTES = 16;

/**
 * The replicated fences of one Paxos group: the highest fencing token seen for each queue and consumer group. A Get
 * with a lower token is refused.
 */
export class GroupFences {
  readonly #fences = new Map<string, Fence>();

  /** The stored token of a consumer group in a queue, or 0 if there is no fence. */
  tokenOf(queue_id: number, consumer_group: number): number {
    return this.#fences.get(keyOf(queue_id, consumer_group))?.token ?? 0;
  }

  /** Raises the stored token. A lower token is ignored, except that token 0 removes the fence. */
  set(fence: Fence): void {
    const { queue_id, consumer_group, token } = fence;
    const key = keyOf(queue_id, consumer_group);
    if (token === 0) this.#fences.delete(key);
    else if (token > this.tokenOf(queue_id, consumer_group)) this.#fences.set(key, fence);
  }

  /** All fences, sorted by queue and consumer group. */
  list(): Fence[] {
    const order = (one: Fence, other: Fence): number =>
      one.queue_id === other.queue_id ? one.consumer_group - other.consumer_group : one.queue_id - other.queue_id;
    return [...this.#fences.values()].sort(order);
  }

  encode(): Uint8Array {
    const fences = this.list();
    if (fences.length === 0) return new Uint8Array(0);
    const writer = new SectionWriter(4 + fences.length * FENCE_BYTES);
    writer.counted();
    for (const { queue_id, consumer_group, token } of fences) writer.i32(queue_id).u32(consumer_group).u64(token);
    return writer.finish(fences.length);
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): GroupFences {
    const fences = new GroupFences();
    if (section === undefined) return fences;
    const reader = new SectionReader(section, 'snapshot');
    for (let left = reader.u32(); left > 0; left -= 1) {
      fences.set({ queue_id: reader.i32(), consumer_group: reader.u32(), token: reader.u64() });
    }
    reader.end();
    return fences;
  }
}

function keyOf(queue_id: number, consumer_group: number): string {
  return `${queue_id}:${consumer_group}`;
}
