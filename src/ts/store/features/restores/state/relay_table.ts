/**
 * The relays that have reported to the cluster, so that a backup knows whom its restore must wait for. The table lives
 * in the catalog's Paxos group.
 *
 *   command           kind 92 | version 1 | a RelayCommand of proto/restore.proto
 *   section "relays"  a RelayList
 */

import { RELAYS_MAX } from '../../../../common/queue_api/restore_hold.js';
import { decode, encode, type Init, type RelayCommand, type RelayEntry } from '../../../../protocol/messages.js';
import type { Feature } from '../../../host/state/feature.js';
import { levelOf } from '../../../queue/stored_levels.js';
import type { LastRestore } from './last_restore.js';

export const RELAY_KIND = 92;
const VERSION = 1;
const HEADER_BYTES = 2;

/** The relays by the ids of their outboxes. The one that has been silent longest comes first. */
export type RelayTable = Map<string, RelayEntry>;

/** A decoded change of the table. */
export type RelayTableCommand = RelayCommand & { readonly kind: typeof RELAY_KIND };

/** Registers the command and the snapshot section. */
export const RELAY_TABLE_FEATURE: Feature<{ relays: RelayTable }, RelayTableCommand, { last_restore: LastRestore }> = {
  level: levelOf('relay_reports'),
  commands: [
    {
      kind: RELAY_KIND,
      versions: [VERSION],
      validate: (bytes) => (bytes.length > HEADER_BYTES ? null : 'the RELAY command has no body'),
      decode: (bytes) => ({ kind: RELAY_KIND, ...decode('RelayCommand', bytes.subarray(HEADER_BYTES)) }),
      apply: (command, { features }) => changeRelays(features.relays, command, features.last_restore.hold !== null),
    },
  ],
  sections: {
    relays: ({ features: { relays } }) =>
      relays.size === 0 ? [] : encode('RelayList', { relays: [...relays.values()] }),
  },
  decode(sections) {
    const { relays } = decode('RelayList', sections.get('relays') ?? new Uint8Array(0));
    return new Map(relays.map((relay) => [relay.id, relay]));
  },
};

/** Encodes the command. */
export function encodeRelayCommand(command: Init<RelayCommand>): Uint8Array[] {
  return [Uint8Array.of(RELAY_KIND, VERSION), encode('RelayCommand', command)];
}

/** During a restore hold, a cluster waits for its silent relays, so it neither expires nor evicts them. */
function changeRelays(
  relays: RelayTable,
  { put, forget, expire_before_ms }: RelayCommand,
  has_restore_hold: boolean,
): void {
  relays.delete(forget);
  if (expire_before_ms > 0 && !has_restore_hold)
    for (const { id, seen_ms } of relays.values()) if (seen_ms < expire_before_ms) relays.delete(id);
  if (put === undefined) return;
  relays.delete(put.id);
  if (relays.size >= RELAYS_MAX) {
    if (has_restore_hold) return;
    const [silent_longest = ''] = relays.keys();
    relays.delete(silent_longest);
  }
  relays.set(put.id, put);
}
