import { assert } from '../../../errors.js';
import type { QueueSettings } from '../../../protocol/messages.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { ASCENDING, Heap } from '../collections/heap.js';
import { PositionSet } from '../collections/position_set.js';
import { STATE_WEIGHTS, TENANT_BURST_MS, TENANT_HEAD_START } from '../limits.js';
import { Holds, WHOLE_GROUP } from './holds.js';
import { priorityOf, tenantOf } from './lane.js';
import type { LaneLists } from './lane_lists.js';
import { LaneQueue, Tenant } from './tenant.js';
import {
  decodeYielding,
  encodeYielding,
  isDueBefore,
  YIELD_LEASES_MIN,
  type YieldingMessage,
  YieldingQueue,
} from './yielding.js';

const NONE = Number.POSITIVE_INFINITY;
/** Maximum number of idle tenants that one command forgets. */
const FORGOTTEN_MAX = 2_000;
/** Maximum number of due holds that one command ends. */
const ENDED_HOLDS_MAX = 2_000;

/** The name of one of a tenant's message counters. */
export type TenantCount = 'ready' | 'in_flight' | 'backoff';

/** The settings that limit each tenant. 0 means no limit. */
export type TenantLimits = Pick<QueueSettings, 'tenant_concurrency' | 'tenant_rate_per_s'>;

/**
 * Decides which message a group leases next. A message is eligible if it waits and is the oldest unsettled one of its
 * key. Among those whose tenant is within its limits, the highest priority goes first, then the tenant with the fewest
 * messages in flight, then the tenant that was served longest ago, and then the oldest message.
 * Messages that have been postponed repeatedly are the exception (yielding.ts).
 */
export class Scheduler {
  /** Change them only through the methods of this class. */
  readonly holds = new Holds();
  readonly #lists: LaneLists;
  /** The eligible messages of lane 0, which has no shared list, and those of all other lanes. */
  readonly #plain = new PositionSet();
  readonly #laned = new PositionSet();
  /** The eligible messages that yield, by their positions. They are in neither set. */
  readonly #yielding = new Map<number, YieldingMessage>();
  #tenants = new Map<number, Tenant>();
  /** A tenant is in at most one heap. It is in none while its messages are all ineligible, or it is saturated or on hold. */
  readonly #competing = tenantHeap(isServedBefore);
  /** The tenants that could compete, but whose eligible messages all yield. */
  readonly #only_yielding = tenantHeap((one, other) => isDueBefore(firstYielding(one), firstYielding(other)));
  readonly #throttled = tenantHeap((one, other) => one.paced_ms < other.paced_ms);
  readonly #idle = tenantHeap((one, other) => (one.served - other.served || one.hash - other.hash) < 0);
  /** The tenant that was changed last. It stays out of the heaps, because its next change usually follows at once. */
  #changed: Tenant | null = null;
  /** The number of leases so far. It starts high enough for the first tenant's head start. */
  #serial = TENANT_HEAD_START;
  #clock_ms = 0;
  #concurrency = NONE;
  #interval_ms = 0;

  constructor(lists: LaneLists, limits: TenantLimits) {
    this.#lists = lists;
    this.configure(limits);
  }

  /** The size with which the scheduler counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const { tenant, hold, yielding } = STATE_WEIGHTS;
    const message_bytes = this.#plain.bytes + this.#laned.bytes + this.#yielding.size * yielding;
    return message_bytes + this.#tenants.size * tenant + this.holds.count * hold;
  }

  /** An upper bound on the messages that can be leased now. It is 0 only if there is none. */
  get available(): number {
    return this.next === undefined && this.nextYielding(false) === undefined ? 0 : this.eligible_count;
  }

  /** The number of eligible messages, including those of tenants that are at their limits. */
  get eligible_count(): number {
    return this.#plain.count + this.#laned.count + this.#yielding.size;
  }

  /** The number of eligible messages that yield. */
  get yielding_count(): number {
    return this.#yielding.size;
  }

  /** The lane whose head is leased next, unless `nextYielding` has a message. */
  get next(): LaneQueue | undefined {
    if (this.holds.has(WHOLE_GROUP)) return undefined;
    this.#place();
    return this.#competing.first?.lane ?? undefined;
  }

  /** The position of a yielding message whose turn has come. With `goes_first`, they do not wait for other messages. */
  nextYielding(goes_first: boolean): number | undefined {
    if (this.#yielding.size === 0 || this.holds.has(WHOLE_GROUP)) return undefined;
    this.#place();
    const rival = this.#competing.first;
    const alone = this.#only_yielding.first;
    // Such a tenant takes turns with the others, whatever their priorities.
    if (alone && (goes_first || rival === undefined || (this.#hasDue(alone) && alone.served < rival.served)))
      return firstYielding(alone)?.position;
    if (!rival?.yielding) return undefined;
    const has_turn = goes_first || (this.#hasDue(rival) && rival.yielding.leases >= YIELD_LEASES_MIN);
    return has_turn ? firstYielding(rival)?.position : undefined;
  }

  #hasDue(tenant: Tenant): boolean {
    return (firstYielding(tenant)?.due_serial ?? NONE) <= this.#serial;
  }

  /** By the Paxos group's clock: when the next hold ends or the rate limit lets a tenant continue, or Infinity. */
  get next_due_ms(): number {
    return Math.min(this.next_paced_ms, this.holds.first?.until_ms ?? NONE);
  }

  /** Like `next_due_ms`, without the holds. */
  get next_paced_ms(): number {
    this.#place();
    const tenant = this.#throttled.first;
    return tenant === undefined ? NONE : this.allowedAt(tenant);
  }

  /** The number of tenants that have unsettled or waiting messages. */
  get tenant_count(): number {
    this.#place();
    return this.#tenants.size - this.#idle.size - Number(this.#tenants.has(0));
  }

  /** The tenants, including some that have no messages any more. */
  tenants(): Iterable<Readonly<Tenant>> {
    return this.#tenants.values();
  }

  tenantOf(lane: number): Readonly<Tenant> | undefined {
    return this.#tenants.get(tenantOf(lane));
  }

  /** By the Paxos group's clock: the time from which the rate limit allows a tenant's next lease. */
  allowedAt({ hash, paced_ms }: Readonly<Tenant>): number {
    return hash === 0 || this.#interval_ms === 0 ? 0 : Math.floor(paced_ms + this.#interval_ms - TENANT_BURST_MS) + 1;
  }

  /** Whether a tenant has as many messages in flight as it may. */
  isSaturated({ hash, in_flight }: Readonly<Tenant>): boolean {
    return hash !== 0 && in_flight >= this.#concurrency;
  }

  /** Whether a message may be leased out of turn: its tenant is within its limits, and no higher priority competes. */
  allows(lane: number): boolean {
    return this.hasQuota(lane) && priorityOf(lane) >= (this.next?.priority ?? 0);
  }

  /** Whether the tenant of a lane may get another lease now. */
  hasQuota(lane: number): boolean {
    const tenant = this.tenantOf(lane);
    if (tenant === undefined || this.isOnHold(lane)) return false;
    return !this.isSaturated(tenant) && this.allowedAt(tenant) <= this.#clock_ms;
  }

  /** Whether a hold stops the messages of a lane. */
  isOnHold(lane: number): boolean {
    return this.holds.has(WHOLE_GROUP) || this.holds.has(tenantOf(lane));
  }

  /** Stops the leases of a tenant, or of the `WHOLE_GROUP`, for the postponed message `id`. It never shortens a hold. */
  startHold(tenant_hash: number, until_ms: number, id: number): void {
    this.#changeIfKnown(tenant_hash);
    this.holds.extend(tenant_hash, until_ms, id);
  }

  /** Ends the holds that last until a time or less, but at most `max` of them. */
  endHolds(through_ms = NONE, max = NONE): void {
    for (let left = max; left > 0; left -= 1) {
      const hold = this.holds.first;
      if (hold === undefined || hold.until_ms > through_ms) return;
      this.#changeIfKnown(hold.tenant_hash);
      this.holds.delete(hold.tenant_hash);
    }
  }

  isEligible(lane: number, position: number): boolean {
    return (lane === 0 ? this.#plain : this.#laned).has(position) || this.isYielding(position);
  }

  isYielding(position: number): boolean {
    return this.#yielding.size > 0 && this.#yielding.has(position);
  }

  configure({ tenant_concurrency, tenant_rate_per_s }: TenantLimits): void {
    const [concurrency, interval_ms] = [tenant_concurrency || NONE, tenant_rate_per_s && 1_000 / tenant_rate_per_s];
    if (concurrency === this.#concurrency && interval_ms === this.#interval_ms) return;
    [this.#concurrency, this.#interval_ms] = [concurrency, interval_ms];
    for (const tenant of this.#tenants.values()) if (tenant.heap !== this.#heapFor(tenant)) this.#change(tenant);
  }

  /** Advances the clock to the time of a command. Call this before reading `next`. */
  advance(clock_ms: number): void {
    this.#clock_ms = clock_ms;
    this.endHolds(clock_ms, ENDED_HOLDS_MAX);
    while (this.next_paced_ms <= clock_ms && this.#throttled.first !== undefined) this.#change(this.#throttled.first);
    for (let left = FORGOTTEN_MAX; left > 0 && this.#hasForgettable(clock_ms); left -= 1) {
      this.#tenants.delete(this.#idle.first?.hash ?? 0);
      this.#idle.removeAt(0);
    }
  }

  /** Continues at `clock_ms` on a clock that is `by_ms` ahead of the one so far. */
  shiftClock(by_ms: number, clock_ms: number): void {
    this.#clock_ms = clock_ms;
    for (const tenant of this.#tenants.values()) this.#change(tenant).paced_ms += by_ms;
    this.holds.shift(by_ms);
  }

  /** Whether more than `TENANT_HEAD_START` tenants are idle, and `advance` would forget some of them. */
  hasTooManyIdle(clock_ms: number): boolean {
    return this.#hasForgettable(clock_ms) && this.#idle.size > TENANT_HEAD_START;
  }

  /** Whether the first idle tenant can be forgotten, because a new tenant would get the same turn and rate. */
  #hasForgettable(clock_ms: number): boolean {
    this.#place();
    const tenant = this.#idle.first;
    return tenant !== undefined && !this.#isPaced(tenant, clock_ms) && !this.#wasServedRecently(tenant);
  }

  /** Whether the rate limit still counts a tenant's last lease. */
  #isPaced(tenant: Tenant, clock_ms: number): boolean {
    return tenant.paced_ms + this.#interval_ms > clock_ms;
  }

  #wasServedRecently(tenant: Tenant): boolean {
    return tenant.served > this.#serial - TENANT_HEAD_START;
  }

  /** Moves messages between two counts of their tenant. Null means that they arrive or leave. */
  count(lane: number, from: TenantCount | null, to: TenantCount | null, messages = 1): void {
    if (from === to) return;
    const tenant = this.#ensureTenant(lane);
    // The ranks do not depend on `ready`, unless the tenant was idle or becomes idle.
    const is_same_rank = (from ?? to) === 'ready' && (from === null || to === null) && tenant.ready > messages;
    if (!is_same_rank) this.#change(tenant);
    // A new tenant goes ahead of those that were served recently. It does not go ahead of all, or they could starve.
    if (tenant.is_idle) tenant.served = Math.max(tenant.served, this.#serial - TENANT_HEAD_START);
    if (from !== null) tenant[from] -= messages;
    if (to !== null) tenant[to] += messages;
  }

  /** Counts leases against their tenant's turn and rate. */
  serve(lane: number, leases = 1): void {
    const tenant = this.#change(this.#ensureTenant(lane));
    this.#serial += leases;
    tenant.served = this.#serial;
    if (tenant.yielding !== null) tenant.yielding.leases = Math.min(tenant.yielding.leases + leases, YIELD_LEASES_MIN);
    if (this.#interval_ms > 0) {
      // A product would round differently from these sums, which snapshots store.
      for (let left = leases; left > 0; left -= 1)
        tenant.paced_ms = Math.max(tenant.paced_ms + this.#interval_ms, this.#clock_ms);
    }
  }

  /** Makes a message eligible. `is_newest` means that no later message of its lane has been offered with this flag. */
  offer(lane: number, position: number, is_newest: boolean): void {
    const tenant = this.#ensureTenant(lane);
    const priority = priorityOf(lane);
    const queue = tenant.find(priority) ?? this.#change(tenant).insert(new LaneQueue(priority, position));
    if (position < queue.head) {
      this.#change(tenant);
      queue.head = position;
    }
    (lane === 0 ? this.#plain : this.#laned).add(position);
    if (lane === 0) return;
    if (is_newest) {
      queue.cursor = Math.min(queue.cursor, position);
      queue.last = Math.max(queue.last, position);
    } else {
      queue.unblocked ??= new Heap(ASCENDING);
      queue.unblocked.add(position);
    }
  }

  /** Lets a message wait for some leases of other messages. It does nothing unless the message is eligible. */
  yieldFor(lane: number, position: number, leases: number): void {
    if (this.withdraw(lane, position))
      this.#addYielding({ lane, position, due_serial: this.#serial + leases, heap_index: 0 });
  }

  #addYielding(message: YieldingMessage): YieldingQueue {
    const tenant = this.#change(this.#ensureTenant(message.lane));
    tenant.yielding ??= new YieldingQueue();
    tenant.yielding.messages.add(message);
    this.#yielding.set(message.position, message);
    return tenant.yielding;
  }

  #withdrawYielding(position: number): boolean {
    const message = this.#yielding.size === 0 ? undefined : this.#yielding.get(position);
    if (message === undefined) return false;
    this.#yielding.delete(position);
    const tenant = this.#change(this.#ensureTenant(message.lane));
    const queue = tenant.yielding;
    assert(queue !== null, 'the tenant has the message');
    queue.messages.removeAt(message.heap_index);
    queue.leases = 0;
    if (queue.messages.size === 0) tenant.yielding = null;
    return true;
  }

  /** Makes a message ineligible. Returns false if it was not eligible. */
  withdraw(lane: number, position: number): boolean {
    if (!(lane === 0 ? this.#plain : this.#laned).delete(position)) return this.#withdrawYielding(position);
    const tenant = this.#ensureTenant(lane);
    const queue = tenant.find(priorityOf(lane));
    if (queue?.head !== position) return true;
    this.#change(tenant);
    queue.head = lane === 0 ? this.#plain.first : this.#findHead(lane, queue);
    if (queue.head === NONE) tenant.remove(queue);
    return true;
  }

  /** Makes the messages of lane 0 from `first` to `last` eligible. The range may be empty. */
  offerRange(first: number, last: number): void {
    if (first > last) return;
    this.offer(0, first, true);
    this.#plain.addRange(first + 1, last);
  }

  /** How many consecutive messages of lane 0 are leased next, from its head on. It is 0 if others may compete. */
  runLength(head: number, max: number): number {
    return this.#laned.count > 0 || this.#yielding.size > 0 ? 0 : this.#plain.runLength(head, max);
  }

  /** Counts the eligible messages of lane 0 from its head to `last` as leased. */
  serveRange(head: number, last: number): void {
    this.#plain.deleteRange(head + 1, last);
    this.withdraw(0, head);
    this.count(0, 'ready', 'in_flight', last - head + 1);
    this.serve(0, last - head + 1);
  }

  /** Forgets all messages. It keeps the holds, and the tenants whose recent leases still affect their turn or rate. */
  clear(): void {
    this.#plain.clear();
    this.#laned.clear();
    this.#yielding.clear();
    this.#changed = null;
    for (const heap of [this.#competing, this.#only_yielding, this.#throttled, this.#idle]) heap.clear();
    const tenants = this.#tenants;
    this.#tenants = new Map();
    for (const tenant of tenants.values()) {
      if (!this.#wasServedRecently(tenant) && !this.#isPaced(tenant, this.#clock_ms)) continue;
      tenant.ready = tenant.in_flight = tenant.backoff = 0;
      tenant.lane = tenant.yielding = tenant.heap = null;
      this.#tenants.set(tenant.hash, this.#change(tenant));
    }
  }

  /** Writes the two sets, and `serial u64 | clock_ms u64 | tenants u32 | tenants x tenant`. */
  encode(writer: SectionWriter): void {
    for (const set of [this.#plain, this.#laned]) set.encode(writer);
    writer.reserve(20);
    writer.u64(this.#serial).u64(this.#clock_ms).u32(this.#tenants.size);
    Tenant.encodeAll(this.#tenants.values(), this.#tenants.size, writer);
  }

  /** Fills a new scheduler. `last_position` is the highest position in the partition's table. Throws LOG_CORRUPT. */
  decode(reader: SectionReader, last_position: number): void {
    for (const set of [this.#plain, this.#laned]) set.decode(reader);
    [this.#serial, this.#clock_ms] = [reader.u64(), reader.u64()];
    for (let left = reader.u32(); left > 0; left -= 1) {
      const tenant = Tenant.decode(reader, last_position);
      this.#tenants.set(tenant.hash, this.#change(tenant));
    }
  }

  /** Writes `count u32 | count x (message | leases of its tenant's queue u32)`. */
  encodeYielding(writer: SectionWriter): void {
    writer.reserve(4 + 28 * this.#yielding.size);
    writer.u32(this.#yielding.size);
    for (const message of this.#yielding.values()) {
      encodeYielding(message, writer);
      writer.u32(this.tenantOf(message.lane)?.yielding?.leases ?? 0);
    }
  }

  /** Completes a decoded scheduler. Throws LOG_CORRUPT. */
  decodeYielding(reader: SectionReader): void {
    for (let left = reader.u32(); left > 0; left -= 1) {
      const queue = this.#addYielding(decodeYielding(reader));
      queue.leases = reader.u32();
    }
  }

  /** Finds a lane's oldest eligible message. The cursor moves forward, so it passes each blocked message once. */
  #findHead(lane: number, queue: LaneQueue): number {
    const { unblocked } = queue;
    while (unblocked?.first !== undefined && !this.#laned.has(unblocked.first)) unblocked.removeAt(0);
    if (queue.cursor !== NONE) queue.cursor = this.#lists.firstIn(lane, queue.cursor, queue.last, this.#laned);
    return Math.min(queue.cursor, unblocked?.first ?? NONE);
  }

  #ensureTenant(lane: number): Tenant {
    const hash = tenantOf(lane);
    if (this.#changed?.hash === hash) return this.#changed;
    const tenant = this.#tenants.get(hash);
    if (tenant !== undefined) return tenant;
    const added = new Tenant(hash);
    this.#tenants.set(hash, added);
    return this.#change(added);
  }

  /** Takes a tenant out of its heap, which must happen before its rank changes. */
  #change(tenant: Tenant): Tenant {
    if (this.#changed === tenant) return tenant;
    this.#place();
    tenant.heap?.removeAt(tenant.heap_index);
    tenant.heap = null;
    this.#changed = tenant;
    return tenant;
  }

  #changeIfKnown(hash: number): void {
    const tenant = this.#tenants.get(hash);
    if (tenant !== undefined) this.#change(tenant);
  }

  /** Puts the changed tenant into the heap that it belongs in. */
  #place(): void {
    const tenant = this.#changed;
    if (tenant === null) return;
    this.#changed = null;
    tenant.heap = this.#heapFor(tenant);
    tenant.heap?.add(tenant);
  }

  #heapFor(tenant: Tenant): Heap<Tenant> | null {
    if (tenant.lane === null && tenant.yielding === null)
      return tenant.is_idle && tenant.hash !== 0 ? this.#idle : null;
    if (this.isSaturated(tenant) || this.holds.has(tenant.hash)) return null;
    if (this.allowedAt(tenant) > this.#clock_ms) return this.#throttled;
    return tenant.lane === null ? this.#only_yielding : this.#competing;
  }
}

function tenantHeap(isBefore: (one: Tenant, other: Tenant) => boolean): Heap<Tenant> {
  return new Heap({ isBefore, moved: noteIndex });
}

function firstYielding({ yielding }: Tenant): YieldingMessage | undefined {
  return yielding?.messages.first;
}

function noteIndex(tenant: Tenant, index: number): void {
  tenant.heap_index = index;
}

function isServedBefore(one: Tenant, other: Tenant): boolean {
  const difference =
    (other.lane?.priority ?? 0) - (one.lane?.priority ?? 0) ||
    one.in_flight - other.in_flight ||
    one.served - other.served ||
    (one.lane?.head ?? 0) - (other.lane?.head ?? 0);
  return difference < 0;
}
