import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import type { Heap } from '../collections/heap.js';

const NONE = Number.POSITIVE_INFINITY;

/** The eligible messages of one lane in one group. A lane without any has no such object. */
export class LaneQueue {
  readonly priority: number;
  /** The position of the oldest eligible message. */
  head: number;
  /** The messages that were eligible when they arrived lie from `cursor` to `last` in the lane's shared list. */
  cursor = NONE;
  last = 0;
  /** The positions of the messages that became eligible later. Some of them have been leased since. */
  unblocked: Heap<number> | null = null;
  /** The tenant's next lane, which has a lower priority. */
  lower: LaneQueue | null = null;

  constructor(priority: number, head: number) {
    this.priority = priority;
    this.head = head;
  }
}

/** The state of one tenant in one group. */
export class Tenant {
  readonly hash: number;
  /** The messages that wait for a worker, a key or a limit. */
  ready = 0;
  in_flight = 0;
  backoff = 0;
  /** The group's count of leases when the tenant was last served. */
  served = 0;
  /** By the Paxos group's clock: the time that the rate limit has assigned to the tenant's last lease. */
  paced_ms = -NONE;
  /** The lane with the highest priority. */
  lane: LaneQueue | null = null;
  /** The scheduler's heap that holds the tenant, and the index in it. */
  heap: Heap<Tenant> | null = null;
  heap_index = 0;

  constructor(hash: number) {
    this.hash = hash;
  }

  /** Whether the tenant has no message that the group has yet to settle. */
  get is_idle(): boolean {
    return this.ready + this.in_flight + this.backoff === 0;
  }

  /** Returns the lane with a priority, or null. */
  find(priority: number): LaneQueue | null {
    let lane = this.lane;
    while (lane !== null && lane.priority > priority) lane = lane.lower;
    return lane?.priority === priority ? lane : null;
  }

  insert(lane: LaneQueue): LaneQueue {
    const higher = this.#above(lane.priority);
    lane.lower = higher === null ? this.lane : higher.lower;
    if (higher === null) this.lane = lane;
    else higher.lower = lane;
    return lane;
  }

  remove({ priority, lower }: LaneQueue): void {
    const higher = this.#above(priority);
    if (higher === null) this.lane = lower;
    else higher.lower = lower;
  }

  /**
   * Writes `hash u64 | ready u32 | in_flight u32 | backoff u32 | served u64 | paced_ms f64`, then `priority + 1 u32 |
   * head u64` for each lane, and a u32 0.
   */
  encode(writer: SectionWriter): void {
    writer.reserve(160);
    writer.u64(this.hash).u32(this.ready).u32(this.in_flight).u32(this.backoff).u64(this.served).f64(this.paced_ms);
    for (let lane = this.lane; lane !== null; lane = lane.lower) writer.u32(lane.priority + 1).u64(lane.head);
    writer.u32(0);
  }

  /** `last_position` is the highest position in the partition's table. Throws LOG_CORRUPT. */
  static decode(reader: SectionReader, last_position: number): Tenant {
    const tenant = new Tenant(reader.u64());
    [tenant.ready, tenant.in_flight, tenant.backoff] = [reader.u32(), reader.u32(), reader.u32()];
    [tenant.served, tenant.paced_ms] = [reader.u64(), reader.f64()];
    for (let code = reader.u32(); code !== 0; code = reader.u32()) {
      const lane = tenant.insert(new LaneQueue(code - 1, reader.u64()));
      [lane.cursor, lane.last] = [lane.head, last_position];
    }
    return tenant;
  }

  /** The last lane with a higher priority. */
  #above(priority: number): LaneQueue | null {
    let higher: LaneQueue | null = null;
    for (let lane = this.lane; lane !== null && lane.priority > priority; lane = lane.lower) higher = lane;
    return higher;
  }
}
