import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { Heap } from '../collections/heap.js';
import type { YieldingQueue } from './yielding.js';

const NONE = Number.POSITIVE_INFINITY;
/** The encoded size of a tenant that has a lane for each priority. */
const TENANT_BYTES_MAX = 160;
const BLOCK_BYTES_MAX = 1024 * 1024;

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
  /** The eligible messages that are in no lane, because they let others go first. */
  yielding: YieldingQueue | null = null;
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
   * Writes for each tenant `hash f64 | ready u32 | in_flight u32 | backoff u32 | served f64 | paced_ms f64`, then
   * `priority + 1 u32 | head f64` for each lane, and a u32 0. It attaches blocks, because the writer's own buffer would
   * be copied each time it grows.
   */
  static encodeAll(tenants: Iterable<Tenant>, count: number, writer: SectionWriter): void {
    const block_bytes = Math.min(count * TENANT_BYTES_MAX, BLOCK_BYTES_MAX);
    let view = new DataView(new ArrayBuffer(block_bytes));
    let at = 0;
    for (const tenant of tenants) {
      if (at + TENANT_BYTES_MAX > block_bytes) {
        writer.attach(new Uint8Array(view.buffer, 0, at));
        view = new DataView(new ArrayBuffer(block_bytes));
        at = 0;
      }
      at = tenant.#encode(view, at);
    }
    writer.attach(new Uint8Array(view.buffer, 0, at));
  }

  /** Returns the offset after the tenant. The buffer must be filled with zeros. */
  #encode(view: DataView, start: number): number {
    view.setFloat64(start, this.hash, true);
    view.setUint32(start + 8, this.ready, true);
    view.setUint32(start + 12, this.in_flight, true);
    view.setUint32(start + 16, this.backoff, true);
    view.setFloat64(start + 20, this.served, true);
    view.setFloat64(start + 28, this.paced_ms, true);
    let at = start + 36;
    for (let lane = this.lane; lane !== null; lane = lane.lower, at += 12) {
      view.setUint32(at, lane.priority + 1, true);
      view.setFloat64(at + 4, lane.head, true);
    }
    return at + 4;
  }

  /** `last_position` is the highest position in the partition's table. Throws LOG_CORRUPT. */
  static decode(reader: SectionReader, last_position: number): Tenant {
    const tenant = new Tenant(reader.f64());
    [tenant.ready, tenant.in_flight, tenant.backoff] = [reader.u32(), reader.u32(), reader.u32()];
    [tenant.served, tenant.paced_ms] = [reader.f64(), reader.f64()];
    for (let code = reader.u32(); code !== 0; code = reader.u32()) {
      const lane = tenant.insert(new LaneQueue(code - 1, reader.f64()));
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
