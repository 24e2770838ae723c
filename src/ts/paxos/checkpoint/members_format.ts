/** The members of a group in its checkpoints: each configuration as u32 members, u32 bytes, then a roster. Little-endian. */
import { PhxError } from '../../errors.js';
import { UNKNOWN_INCARNATION } from '../core/member_ids.js';
import { type Configuration, initialConfiguration, MEMBERS_DELAY } from '../core/members.js';
import { decodeMembership, encodeMembership } from '../core/members_codec.js';
import type { Replica } from '../replicated_log.js';

const HEAD_BYTES = 8;
/** Of a founder that is not in the configuration any more. */
const UNKNOWN_ADDRESS = { host: '', paxos_port: 0 };

/**
 * The replicas that founded the cluster are the first members of each group: as many as the founders' list has places, whatever
 * the configuration has now. Where they run is only told, nothing depends on it.
 */
export function initialConfigurationOf(count: number, replicas: readonly Replica[]): Configuration {
  return initialConfiguration(
    Array.from({ length: count }, (_, index) => {
      const id = index + 1;
      const { host, paxos_port: port } = replicas.find((replica) => replica.id === id) ?? UNKNOWN_ADDRESS;
      return { id, role: 'voter', birth: UNKNOWN_INCARNATION, host, port, site: '' };
    }),
  );
}

export function encodeConfigurations(configurations: readonly Configuration[]): Uint8Array[] {
  return configurations.flatMap(({ chosen_at, next_id, members }) => {
    const roster = encodeMembership({ based_on: chosen_at, next_id, members });
    const head = new Uint8Array(HEAD_BYTES);
    const view = new DataView(head.buffer);
    view.setUint32(0, members.length, true);
    view.setUint32(4, roster.length, true);
    return [head, roster];
  });
}

/** Throws LOG_CORRUPT if the bytes are no list of configurations. */
export function decodeConfigurations(bytes: Uint8Array): Configuration[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const configurations: Configuration[] = [];
  for (let at = 0; at < bytes.length; ) {
    if (bytes.length < at + HEAD_BYTES) throw corrupt();
    const end = at + HEAD_BYTES + view.getUint32(at + 4, true);
    const roster =
      end > bytes.length ? null : decodeMembership(bytes.subarray(at + HEAD_BYTES, end), view.getUint32(at, true));
    if (roster === null) throw corrupt();
    const { based_on: chosen_at, next_id, members } = roster;
    configurations.push({ chosen_at, from: chosen_at === 0 ? 0 : chosen_at + MEMBERS_DELAY, next_id, members });
    at = end;
  }
  if (configurations.length === 0) throw corrupt();
  return configurations;
}

function corrupt(): PhxError {
  return new PhxError('LOG_CORRUPT', 'the members in a checkpoint cannot be read');
}
