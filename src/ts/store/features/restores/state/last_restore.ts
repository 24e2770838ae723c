/**
 * The last restore or recovery of a Paxos group, and its restore hold (docs/internals/backup.md#the-restore-hold). Only
 * a restore sets the hold, and the one command ends it.
 *
 *   command                 kind 91 | version 1 | the id of the restore
 *   section "last_restore"  id (bytes u32, text) | has a restore hold u32 | since_ms u64
 */

import type { Feature } from '../../../host/state/feature.js';
import type { RestoreHold } from '../../../queue/command.js';
import { levelOf } from '../../../queue/stored_levels.js';
import { SectionReader, SectionWriter } from '../../../shared/sections.js';

export const END_RESTORE_HOLD_KIND = 91;
const VERSION = 1;
const HEADER_BYTES = 2;

/** What a Paxos group remembers of its last restore or recovery. */
export interface LastRestore {
  /** The cluster id of the restore. It is empty in a Paxos group that was never restored. */
  id: string;
  hold: RestoreHold | null;
}

/** Ends the hold of one restore. A late copy of it has no effect on the hold of a later restore. */
export interface EndRestoreHoldCommand {
  readonly kind: typeof END_RESTORE_HOLD_KIND;
  readonly restore_id: string;
}

/** Registers the command, whose result is whether it has ended a hold, and the snapshot section. */
export const LAST_RESTORE_FEATURE: Feature<{ last_restore: LastRestore }, EndRestoreHoldCommand> = {
  level: levelOf('restore_hold'),
  commands: [
    {
      kind: END_RESTORE_HOLD_KIND,
      versions: [VERSION],
      validate: (bytes) => (bytes.length > HEADER_BYTES ? null : 'the END_RESTORE_HOLD command has no id'),
      decode: (bytes) => ({ kind: END_RESTORE_HOLD_KIND, restore_id: bytes.subarray(HEADER_BYTES).toString() }),
      apply({ restore_id }, { id, queues, features: { last_restore } }, machine) {
        if (last_restore.hold === null || last_restore.id !== restore_id) return false;
        last_restore.hold = null;
        machine.partition_listener?.resumed(id);
        for (const { queue_id } of queues) machine.onAppended(queue_id);
        return true;
      },
    },
  ],
  sections: {
    last_restore({ features: { last_restore } }) {
      const { id, hold } = last_restore;
      if (id === '') return [];
      const writer = new SectionWriter(0).sized(Buffer.from(id));
      writer.reserve(12);
      writer.u32(Number(hold !== null)).u64(hold?.since_ms ?? 0);
      return writer.parts();
    },
  },
  decode(sections) {
    const section = sections.get('last_restore');
    if (section === undefined) return { id: '', hold: null };
    const reader = new SectionReader(section, 'snapshot');
    const id = Buffer.from(reader.sized()).toString();
    const has_restore_hold = reader.u32() !== 0;
    const since_ms = reader.u64();
    reader.end();
    return { id, hold: has_restore_hold ? { since_ms } : null };
  },
};

/** Encodes the command. */
export function encodeEndRestoreHold(restore_id: string): Uint8Array[] {
  return [Uint8Array.of(END_RESTORE_HOLD_KIND, VERSION), Buffer.from(restore_id)];
}
