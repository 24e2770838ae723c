/**
 * AUDIT compares the replicas with each other. When a replica applies it, the replica checks the digests in the command
 * against those that it recorded at the previous AUDIT. It then records the append digests (running hashes of the
 * appended items) of the queues that have changed since. All integers are little-endian.
 *
 *   kind 3 | version 1 | about u64 | count u32 | count x (queue_id i32, items u64, digest 2 x i32)
 *
 * `about` is the instance of the AUDIT at which the proposer recorded these digests, or 0 if there was none.
 */
import { assert } from '../../../errors.js';
import type { CommandFormat } from '../../host/state/command_format.js';
import type { Digest } from '../../shared/digest.js';

export const AUDIT_KIND = 3;
const VERSION = 1;
const HEADER_BYTES = 14;
const ENTRY_BYTES = 20;

/** Maximum number of queues in one AUDIT (320 KiB). Further queues are not compared by that AUDIT. */
export const AUDIT_ENTRIES_MAX = 16_384;

/** The append digest of one queue. */
export interface AuditEntry extends Digest {
  readonly queue_id: number;
}

/** A decoded AUDIT command. */
export interface AuditCommand {
  readonly kind: typeof AUDIT_KIND;
  readonly about: number;
  readonly entries: readonly AuditEntry[];
}

/** How to read an AUDIT command. */
export const AUDIT_FORMAT: CommandFormat<AuditCommand> = {
  kind: AUDIT_KIND,
  versions: [VERSION],
  validate: auditError,
  decode: decodeAudit,
};

/** Encodes an AUDIT. */
export function encodeAudit(about: number, entries: readonly AuditEntry[]): Uint8Array[] {
  assert(entries.length <= AUDIT_ENTRIES_MAX, 'the AUDIT command is within its entry limit');
  const bytes = Buffer.alloc(HEADER_BYTES + entries.length * ENTRY_BYTES);
  bytes.writeUInt8(AUDIT_KIND, 0);
  bytes.writeUInt8(VERSION, 1);
  bytes.writeBigUInt64LE(BigInt(about), 2);
  bytes.writeUInt32LE(entries.length, 10);
  for (const [i, { queue_id, items, a, b }] of entries.entries()) {
    const at = HEADER_BYTES + i * ENTRY_BYTES;
    bytes.writeInt32LE(queue_id, at);
    bytes.writeBigUInt64LE(BigInt(items), at + 4);
    bytes.writeInt32LE(a, at + 12);
    bytes.writeInt32LE(b, at + 16);
  }
  return [bytes];
}

function auditError(view: Buffer): string | null {
  if (view.length < HEADER_BYTES) return 'the AUDIT command has a truncated header';
  const bytes_expected = HEADER_BYTES + view.readUInt32LE(10) * ENTRY_BYTES;
  return view.length === bytes_expected ? null : 'the length of the AUDIT command does not match its count';
}

function decodeAudit(view: Buffer): AuditCommand {
  const entries: AuditEntry[] = [];
  for (let at = HEADER_BYTES; at < view.length; at += ENTRY_BYTES) {
    const queue_id = view.readInt32LE(at);
    const items = Number(view.readBigUInt64LE(at + 4));
    entries.push({ queue_id, items, a: view.readInt32LE(at + 12), b: view.readInt32LE(at + 16) });
  }
  return { kind: AUDIT_KIND, about: Number(view.readBigUInt64LE(2)), entries };
}
