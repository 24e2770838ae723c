/**
 * The checkpoint sections of reconciliation (shared/sections.ts). All integers are little-endian.
 *
 *   snapshot   section "reconciliation": queues u32 | instance of the last AUDIT u64 | the queues, by ascending id
 *   queue      id i32 | marks u32 | since u64 | since_items u64 | items u64 | digest 2 x i32 |
 *              marks x (consumer group u32, mark of 92 bytes), by ascending consumer group
 *
 *   retention  section "chains": queues u32 | queues x (id i32, number of trimmed items u64, their digest 2 x i32)
 *
 * A digest is a running hash of a queue's items. `since` and `since_items` are the cursor and the item count at which
 * it started. A mark is the digest of the items delivered to one consumer group (mark_bytes.ts). Neither section is
 * written before the Paxos group's first AUDIT command, which starts the digests.
 */

import type { Digest } from '../../shared/digest.js';
import { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { QueueState } from '../queue/queue_state.js';
import type { DeliveryMark } from './consumer_ledger.js';
import { decodeMark, encodeMark, MARK_BYTES } from './mark_bytes.js';

const QUEUE_BYTES = 40;
const HEADER_BYTES = 12;
const DIGEST_BYTES = 20;

/** The saved state of a `QueueLedger`. */
export interface LedgerSnapshot {
  readonly since: number;
  readonly since_items: number;
  readonly appended: Digest;
  readonly marks: readonly (readonly [number, DeliveryMark])[];
}

/** The decoded section "reconciliation". */
export interface ReconciliationSnapshot {
  readonly last_audit: number;
  readonly queues: ReadonlyMap<number, LedgerSnapshot>;
}

/** Encodes the section "reconciliation". The queues must be sorted by id. */
export function encodeReconciliation(queues: readonly QueueState[], last_audit: number): Uint8Array {
  if (last_audit === 0) return new Uint8Array(0);
  const writer = new SectionWriter(HEADER_BYTES + queues.length * (QUEUE_BYTES + MARK_BYTES));
  writer.counted().u64(last_audit);
  let written = 0;
  for (const { queue_id, ledger } of queues) {
    const marks = [...ledger.groups()].filter(([, { replicated }]) => replicated.epoch > 0);
    // A Get may have created an unused queue on this replica only. Omit it, so that all replicas write the same bytes.
    if (ledger.appended.items === 0 && marks.length === 0) continue;
    written += 1;
    writer.reserve(QUEUE_BYTES + marks.length * (4 + MARK_BYTES));
    const { items, a, b } = ledger.appended;
    writer.i32(queue_id).u32(marks.length).u64(ledger.since).u64(ledger.since_items).u64(items).i32(a).i32(b);
    marks.sort(([one], [other]) => one - other);
    for (const [consumer_group, { replicated }] of marks) {
      const bytes = Buffer.alloc(MARK_BYTES);
      encodeMark(replicated, bytes, 0);
      writer.u32(consumer_group).raw(bytes);
    }
  }
  return writer.finish(written);
}

/** Decodes the section "reconciliation", which is absent before the first AUDIT. Throws LOG_CORRUPT. */
export function decodeReconciliation(section: Uint8Array | undefined): ReconciliationSnapshot {
  const queues = new Map<number, LedgerSnapshot>();
  if (section === undefined) return { last_audit: 0, queues };
  const reader = new SectionReader(section, 'snapshot');
  const count = reader.u32();
  const last_audit = reader.u64();
  for (let i = 0; i < count; i += 1) {
    const queue_id = reader.i32();
    const groups = reader.u32();
    const [since, since_items] = [reader.u64(), reader.u64()];
    const appended = { items: reader.u64(), a: reader.i32(), b: reader.i32() };
    const marks: [number, DeliveryMark][] = [];
    for (let j = 0; j < groups; j += 1) {
      const consumer_group = reader.u32();
      marks.push([consumer_group, decodeMark(Buffer.from(reader.bytes(MARK_BYTES)), 0)]);
    }
    queues.set(queue_id, { since, since_items, appended, marks });
  }
  reader.end();
  return { last_audit, queues };
}

/** Encodes the section "chains": for each queue, the digest before its oldest retained item, if known. */
export function encodeDigests(queues: readonly QueueState[], last_audit: number): Uint8Array {
  if (last_audit === 0) return new Uint8Array(0);
  const writer = new SectionWriter(4 + queues.length * DIGEST_BYTES);
  writer.counted();
  let written = 0;
  for (const { queue_id, index, ledger } of queues) {
    if (index.firstCursor === null) continue;
    const digest = ledger.digestAt(index.firstCursor - 1);
    if (digest === null) continue;
    written += 1;
    writer.i32(queue_id).u64(digest.items).i32(digest.a).i32(digest.b);
  }
  return written === 0 ? new Uint8Array(0) : writer.finish(written);
}

/** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
export function decodeDigests(section: Uint8Array | undefined): ReadonlyMap<number, Digest> {
  const digests = new Map<number, Digest>();
  if (section === undefined) return digests;
  const reader = new SectionReader(section, 'retention');
  for (let left = reader.u32(); left > 0; left -= 1) {
    const queue_id = reader.i32();
    digests.set(queue_id, { items: reader.u64(), a: reader.i32(), b: reader.i32() });
  }
  reader.end();
  return digests;
}
