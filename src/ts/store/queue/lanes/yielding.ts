/**
 * From feature level 8 on, a message that is postponed again and again *yields*: when its delay ends, it lets other
 * messages go first, whatever their priorities and tenants. At its old place, it could take every lease, or start a new
 * hold whenever the last one ends. It remains the first message of its key.
 *
 * Its wait is counted in leases, and has a limit, so no backlog can starve it. It does not wait if nothing else can be leased.
 */
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { Heap } from '../collections/heap.js';

/** While a tenant has other eligible messages, at most one in this many of its leases goes to a message that yields. */
export const YIELD_LEASES_MIN = 16;
/** The most leases that a message waits for. */
export const YIELD_LEASES_MAX = 4_096;

/** The leases that a message waits for after this many postponements. One postponement leaves it at its place. */
export function leasesToYield(postponements: number): number {
  return postponements < 2 ? 0 : Math.min(YIELD_LEASES_MIN * 2 ** (postponements - 2), YIELD_LEASES_MAX);
}

/** An eligible message that yields. */
export interface YieldingMessage {
  readonly lane: number;
  readonly position: number;
  /** The group's count of leases from which the message may go ahead of others. */
  readonly due_serial: number;
  heap_index: number;
}

/** The messages of one tenant that yield. A tenant without any has no such object. */
export class YieldingQueue {
  readonly messages = new Heap<YieldingMessage>({ isBefore: isDueBefore, moved: noteIndex });
  /** The tenant's leases since the queue was created or a message last left it, up to `YIELD_LEASES_MIN`. */
  leases = 0;
}

/** The order in which messages stop yielding. */
export function isDueBefore(one: YieldingMessage | undefined, other: YieldingMessage | undefined): boolean {
  if (one === undefined || other === undefined) return false;
  return (one.due_serial - other.due_serial || one.position - other.position) < 0;
}

/** Writes `lane f64 | position f64 | due_serial f64`. */
export function encodeYielding({ lane, position, due_serial }: YieldingMessage, writer: SectionWriter): void {
  writer.f64(lane).f64(position).f64(due_serial);
}

/** Throws LOG_CORRUPT. */
export function decodeYielding(reader: SectionReader): YieldingMessage {
  return { lane: reader.f64(), position: reader.f64(), due_serial: reader.f64(), heap_index: 0 };
}

function noteIndex(message: YieldingMessage, index: number): void {
  message.heap_index = index;
}
