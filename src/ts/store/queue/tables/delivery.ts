/** The storage of a group's unsettled messages. Each is a row in a buffer, so a million retries cost no objects. */
import { assert } from '../../../errors.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import { type MessageRef, RefField, readRef, writeRef } from './message_ref.js';

/** The states of a {@link Delivery}. Snapshots store these numbers. */
export const DeliveryState = { WAITING: 0, IN_FLIGHT: 1, BACKOFF: 2, PLACEHOLDER: 3 } as const;

/** One of the values of `DeliveryState`. */
export type DeliveryState = (typeof DeliveryState)[keyof typeof DeliveryState];

/** The leases that one receive request obtained. */
export interface LeaseBatch {
  /** The digest of the request id, one character per byte. */
  readonly request: string;
  /** Up to half of these rows have left the batch. A row still belongs to it only if its `batch` points here. */
  rows: number[];
  /** The number of rows that still belong to the batch. */
  in_flight: number;
  /** Whether the request has been repeated, so that several replies hold these leases. */
  is_repeated: boolean;
}

/**
 * The byte offset of each field that follows the reference in a row. The first five are f64, and the rest u32.
 * `previous` and `next` are the neighbouring rows of the same key, and `earlier` and `later` those in the order in which
 * the messages were taken. Row 0 stands for none.
 */
export const RowField = {
  lane: 56,
  due_ms: 64,
  lease: 72,
  first_received_ms: 80,
  successor: 88,
  state: 96,
  expiries: 100,
  previous: 104,
  next: 108,
  earlier: 112,
  later: 116,
} as const;
/** The size of an encoded row. */
export const ROW_BYTES = 120;
/** The bit of the field `state` that marks a postponed message. */
const POSTPONED = 0x100;
/** The bit of the field `state` that marks a message in flight whose ack was refused, from feature level 4. */
const ACK_REFUSED = 0x200;
/** The bit of the field `state` that marks a waiting workflow, from feature level 4. */
const SUSPENDED = 0x400;
/** The bit of the field `state` that marks a message in flight that takes no slot, from feature level 5. */
const SLOT_FREED = 0x800;
/** The bit of the field `state` that marks a waiting message whose expiry has cost an attempt, from feature level 5. */
const EXPIRY_COUNTED = 0x1000;
/** The bit of the field `state` that marks a waiting workflow whose `due_ms` is a wall time, from feature level 5. */
const ON_WALL_CLOCK = 0x2000;
/** The bits of the field `state` that count the postponements that have ended, from feature level 8. */
const POSTPONEMENTS = 0xf_0000;
const POSTPONEMENTS_SHIFT = 16;
const MARKS = POSTPONED | ACK_REFUSED | SUSPENDED | SLOT_FREED | EXPIRY_COUNTED | ON_WALL_CLOCK | POSTPONEMENTS;
/** The low bits of the field `expiries` count those. From feature level 9, the others count the overruns before them. */
const EXPIRIES_BITS = 27;
const EXPIRIES = 2 ** EXPIRIES_BITS - 1;
const EARLIER_OVERRUNS_MAX = 15;
const PAGE_ROWS = 32;
const PAGE_BYTES = PAGE_ROWS * ROW_BYTES;
/** A pool of empty pages. Without it, a group whose workers keep up would allocate new pages for every batch. */
const spare_pages: Page[] = [];
const SPARE_PAGES_MAX = 256;

class Page {
  view = new DataView(new ArrayBuffer(PAGE_BYTES));
  /** One bit for each row that is in use. */
  used = 0;
  /** Whether a snapshot refers to the buffer, which must then be copied before it changes. */
  is_in_snapshot = false;
  /** The index of each row in its heap, and its batch. Neither is part of the buffer that a snapshot shares. */
  readonly heap_indexes = new Array<number>(PAGE_ROWS).fill(0);
  readonly batches = new Array<LeaseBatch | null>(PAGE_ROWS).fill(null);

  /** Returns `view`, after copying it if a snapshot refers to it. */
  writable(): DataView {
    if (this.is_in_snapshot) {
      this.view = new DataView(this.view.buffer.slice(0));
      this.is_in_snapshot = false;
    }
    return this.view;
  }
}

/** Numbered rows. A new row gets the lowest free number, so replicas agree on it and the last pages can be freed. */
export class DeliveryRows {
  readonly #pages: (Page | undefined)[] = [];
  /** The numbers of the pages that have a free row, including the missing pages before the last one. */
  readonly #open = new PositionSet();

  /** Stores a reference in a free row whose other fields are 0, and returns the row's number. */
  allocate(ref: MessageRef): number {
    const number = Math.min(this.#open.first, this.#pages.length);
    const page = this.#pages[number] ?? this.#addPage(number);
    const index = 31 - Math.clz32(~page.used & (page.used + 1));
    page.used |= 1 << index;
    if (page.used === -1) this.#open.delete(number);
    const row = number * PAGE_ROWS + index + 1;
    const view = page.writable();
    writeRef(view, index * ROW_BYTES, ref);
    view.setFloat64(index * ROW_BYTES + RowField.lane, ref.lane, true);
    return row;
  }

  /** Makes a row like a new one with this reference, but keeps its place among the rows of its key. */
  reset(row: number, ref: MessageRef): void {
    writeRef(this.#pageOf(row).writable(), offsetOf(row), ref);
    for (const field of [RowField.due_ms, RowField.lease, RowField.first_received_ms]) this.setFloat(row, field, 0);
    for (const field of [RowField.state, RowField.expiries, RowField.earlier, RowField.later])
      this.setUint(row, field, 0);
  }

  /** Puts a new row in flight, and counts the attempt. */
  startLease(row: number, lease: number, received_ms: number, due_ms: number): void {
    const view = this.#pageOf(row).writable();
    const at = offsetOf(row);
    view.setUint32(at + RefField.attempts, view.getUint32(at + RefField.attempts, true) + 1, true);
    view.setUint32(at + RowField.state, DeliveryState.IN_FLIGHT, true);
    view.setFloat64(at + RowField.lease, lease, true);
    view.setFloat64(at + RowField.first_received_ms, received_ms, true);
    view.setFloat64(at + RowField.due_ms, due_ms, true);
  }

  /** Whether a row is in flight under a lease, has no marks, and is the first of its key. */
  hasPlainLease(row: number, lease: number): boolean {
    const { view } = this.#pageOf(row);
    const at = offsetOf(row);
    return (
      lease !== 0 &&
      view.getFloat64(at + RowField.lease, true) === lease &&
      view.getUint32(at + RowField.state, true) === DeliveryState.IN_FLIGHT &&
      view.getUint32(at + RowField.previous, true) === 0
    );
  }

  free(row: number): void {
    const page = this.#pageOf(row);
    const view = page.writable();
    const at = offsetOf(row);
    for (let field = 0; field < ROW_BYTES; field += 8) view.setFloat64(at + field, 0);
    if (page.used === -1) this.#open.add(pageNumberOf(row));
    page.used &= ~(1 << (row - 1));
    if (page.used !== 0) return;
    this.#pages[pageNumberOf(row)] = undefined;
    if (spare_pages.length < SPARE_PAGES_MAX) spare_pages.push(page);
    while (this.#pages.length > 0 && this.#pages.at(-1) === undefined) {
      this.#pages.pop();
      this.#open.delete(this.#pages.length);
    }
  }

  ref(row: number): MessageRef {
    const { view } = this.#pageOf(row);
    const at = offsetOf(row);
    return readRef(view, at, view.getFloat64(at + RowField.lane, true));
  }

  float(row: number, field: number): number {
    return this.#pageOf(row).view.getFloat64(offsetOf(row) + field, true);
  }

  setFloat(row: number, field: number, value: number): void {
    this.#pageOf(row)
      .writable()
      .setFloat64(offsetOf(row) + field, value, true);
  }

  uint(row: number, field: number): number {
    return this.#pageOf(row).view.getUint32(offsetOf(row) + field, true);
  }

  setUint(row: number, field: number, value: number): void {
    this.#pageOf(row)
      .writable()
      .setUint32(offsetOf(row) + field, value, true);
  }

  state(row: number): DeliveryState {
    return (this.uint(row, RowField.state) & ~MARKS) as DeliveryState;
  }

  /** Sets the state, and clears the marks of the old one. An extension of a lease is no change of state. */
  setState(row: number, state: DeliveryState): void {
    const old = this.uint(row, RowField.state);
    if (state !== DeliveryState.IN_FLIGHT || (old & ~MARKS) !== state)
      this.setUint(row, RowField.state, state | (old & POSTPONEMENTS));
  }

  isOnWallClock(row: number): boolean {
    return (this.uint(row, RowField.state) & ON_WALL_CLOCK) !== 0;
  }

  heapIndex(row: number): number {
    return this.#pageOf(row).heap_indexes[indexOf(row)] ?? 0;
  }

  setHeapIndex(row: number, index: number): void {
    this.#pageOf(row).heap_indexes[indexOf(row)] = index;
  }

  /** The batch of a row, or null if it has none or is free. */
  batch(row: number): LeaseBatch | null {
    return this.#pages[pageNumberOf(row)]?.batches[indexOf(row)] ?? null;
  }

  setBatch(row: number, batch: LeaseBatch): void {
    this.#pageOf(row).batches[indexOf(row)] = batch;
  }

  /** Takes a row out of its batch, if it has one, and returns that batch. */
  leaveBatch(row: number): LeaseBatch | null {
    const { batches } = this.#pageOf(row);
    const index = indexOf(row);
    const batch = batches[index] ?? null;
    batches[index] = null;
    if (batch !== null) batch.in_flight -= 1;
    return batch;
  }

  /** Writes `pages u32 | pages x bits of the used rows u32`, and then the 32 rows of each page that has a used one. */
  encode(writer: SectionWriter): void {
    writer.reserve(4 + 4 * this.#pages.length);
    writer.u32(this.#pages.length);
    for (const page of this.#pages) writer.i32(page?.used ?? 0);
    for (const page of this.#pages) {
      if (page === undefined) continue;
      page.is_in_snapshot = true;
      writer.attach(new Uint8Array(page.view.buffer));
    }
  }

  /** Fills an empty collection, and returns the numbers of the used rows. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): number[] {
    const masks: number[] = [];
    const rows: number[] = [];
    for (let left = reader.u32(); left > 0; left -= 1) masks.push(reader.i32());
    for (const [number, used] of masks.entries()) {
      this.#pages.push(undefined);
      if (used !== -1) this.#open.add(number);
      if (used === 0) continue;
      const page = new Page();
      page.used = used;
      new Uint8Array(page.view.buffer).set(reader.bytes(PAGE_BYTES));
      this.#pages[number] = page;
      for (let index = 0; index < PAGE_ROWS; index += 1)
        if (used & (1 << index)) rows.push(number * PAGE_ROWS + index + 1);
    }
    return rows;
  }

  #addPage(number: number): Page {
    const page = spare_pages.pop() ?? new Page();
    this.#pages[number] = page;
    this.#open.add(number);
    return page;
  }

  #pageOf(row: number): Page {
    const page = this.#pages[pageNumberOf(row)];
    assert(page !== undefined, 'the row is in use');
    return page;
  }
}

function pageNumberOf(row: number): number {
  return (row - 1) >>> 5;
}

function indexOf(row: number): number {
  return (row - 1) & (PAGE_ROWS - 1);
}

function offsetOf(row: number): number {
  return indexOf(row) * ROW_BYTES;
}

/**
 * A view of a message that a group has taken from its backlog and has not settled yet. It is valid until the message is
 * settled, so copy `ref` before that, and before an `await`.
 */
export class Delivery {
  readonly row: number;
  readonly #rows: DeliveryRows;

  constructor(rows: DeliveryRows, row: number) {
    this.#rows = rows;
    this.row = row;
  }

  /** A copy of the message's reference. */
  get ref(): MessageRef {
    return this.#rows.ref(this.row);
  }

  get id(): number {
    return this.#rows.float(this.row, RefField.id);
  }

  get position(): number {
    return this.#rows.float(this.row, RefField.position);
  }

  /** By the wall clock: when the message became ready, or when its workflow last woke. */
  get ready_ms(): number {
    return this.#rows.float(this.row, RefField.time_ms);
  }

  get lane(): number {
    return this.#rows.float(this.row, RowField.lane);
  }

  get state(): DeliveryState {
    return this.#rows.state(this.row);
  }

  /** Whether the message is in backoff because its worker postponed it. The next change of state clears this. */
  get is_postponed(): boolean {
    return (this.#rows.uint(this.row, RowField.state) & POSTPONED) !== 0;
  }

  set is_postponed(value: boolean) {
    this.#mark(POSTPONED, value);
  }

  /** How many postponements have ended, up to 15. It outlasts changes of state, but not a wait of a workflow. */
  get postponements(): number {
    return (this.#rows.uint(this.row, RowField.state) & POSTPONEMENTS) >>> POSTPONEMENTS_SHIFT;
  }

  set postponements(value: number) {
    this.#mark(POSTPONEMENTS, false);
    this.#mark(Math.min(value << POSTPONEMENTS_SHIFT, POSTPONEMENTS), true);
  }

  /** Whether the message is in backoff because its workflow waits. The next change of state clears this. */
  get is_suspended(): boolean {
    return (this.#rows.uint(this.row, RowField.state) & SUSPENDED) !== 0;
  }

  set is_suspended(value: boolean) {
    this.#rows.setUint(this.row, RowField.state, this.state | (value ? SUSPENDED : 0));
  }

  /** Whether the message is suspended until a time on the wall clock. The next change of state clears this. */
  get is_on_wall_clock(): boolean {
    return this.#rows.isOnWallClock(this.row);
  }

  set is_on_wall_clock(value: boolean) {
    this.#mark(ON_WALL_CLOCK, value);
  }

  /** Whether an ack of the current lease was refused because of its sends. */
  get is_ack_refused(): boolean {
    return (this.#rows.uint(this.row, RowField.state) & ACK_REFUSED) !== 0;
  }

  set is_ack_refused(value: boolean) {
    this.#mark(ACK_REFUSED, value);
  }

  /** Whether the message is in flight, but counts against no limit of concurrency. See `Unsettled.freeSlot`. */
  get is_slot_freed(): boolean {
    return (this.#rows.uint(this.row, RowField.state) & SLOT_FREED) !== 0;
  }

  set is_slot_freed(value: boolean) {
    this.#mark(SLOT_FREED, value);
  }

  /** Whether `lease` has expired, and that has cost an attempt. The next change of state clears this. */
  get is_expiry_counted(): boolean {
    return (this.#rows.uint(this.row, RowField.state) & EXPIRY_COUNTED) !== 0;
  }

  set is_expiry_counted(value: boolean) {
    this.#mark(EXPIRY_COUNTED, value);
  }

  /** When the lease or the backoff ends, by the Paxos group's clock unless `is_on_wall_clock`. 0 for a waiting message. */
  get due_ms(): number {
    return this.#rows.float(this.row, RowField.due_ms);
  }

  /** For a placeholder: the position of its dead letter. It is stored in the field of the deadline. */
  get dead_position(): number {
    return this.#rows.float(this.row, RowField.due_ms);
  }

  set dead_position(value: number) {
    this.#rows.setFloat(this.row, RowField.due_ms, value);
  }

  /** The number of deliveries that count against `max_attempts`. */
  get attempts(): number {
    return this.#rows.uint(this.row, RefField.attempts);
  }

  set attempts(value: number) {
    this.#rows.setUint(this.row, RefField.attempts, value);
  }

  /** The number of the lease that can settle the message, or 0. It outlasts its deadline, to allow a late ack. */
  get lease(): number {
    return this.#rows.float(this.row, RowField.lease);
  }

  set lease(value: number) {
    this.#rows.setFloat(this.row, RowField.lease, value);
  }

  /** How many leases in a row have expired. */
  get expiries(): number {
    return this.#rows.uint(this.row, RowField.expiries) & EXPIRIES;
  }

  set expiries(value: number) {
    const earlier = this.#rows.uint(this.row, RowField.expiries) & ~EXPIRIES;
    this.#rows.setUint(this.row, RowField.expiries, earlier | value);
  }

  /** How many attempts in a row have ended with an expiry or a timeout. */
  get overruns(): number {
    const field = this.#rows.uint(this.row, RowField.expiries);
    return (field >>> EXPIRIES_BITS) + (field & EXPIRIES);
  }

  /** Also ends the run of expiries: a worker that reports a timeout is alive, so the message is no suspect. */
  set overruns(value: number) {
    this.#rows.setUint(this.row, RowField.expiries, Math.min(value, EARLIER_OVERRUNS_MAX) << EXPIRIES_BITS);
  }

  /** By the wall clock; 0 before the first delivery. */
  get first_received_ms(): number {
    return this.#rows.float(this.row, RowField.first_received_ms);
  }

  set first_received_ms(value: number) {
    this.#rows.setFloat(this.row, RowField.first_received_ms, value);
  }

  /** Set while the message is in flight, if the request that leased it had an id. */
  get batch(): LeaseBatch | null {
    return this.#rows.batch(this.row);
  }

  /** The unsettled message with the same key that comes directly before this one. */
  get previous(): Delivery | null {
    return this.#linked(RowField.previous);
  }

  /** The unsettled message with the same key that comes directly after this one. */
  get next(): Delivery | null {
    return this.#linked(RowField.next);
  }

  #mark(bit: number, value: boolean): void {
    const others = this.#rows.uint(this.row, RowField.state) & ~bit;
    this.#rows.setUint(this.row, RowField.state, value ? others | bit : others);
  }

  #linked(field: number): Delivery | null {
    const row = this.#rows.uint(this.row, field);
    return row === 0 ? null : new Delivery(this.#rows, row);
  }
}
