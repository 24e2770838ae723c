/**
 * Encodes a Paxos group's configurations (member lists) for its checkpoints. Each is a u32 member count, a u32 byte
 * length, then the membership in the format of core/members_codec.ts. Integers are little-endian.
 */
import { PhxError } from '../../errors.js';
import { UNKNOWN_INCARNATION } from '../core/member_ids.js';
import { type Configuration, initialConfiguration, MEMBERS_DELAY } from '../core/members.js';
import { decodeMembership, encodeMembership } from '../core/members_codec.js';
import type { Replica } from '../replicated_log.js';

const HEAD_BYTES = 8;
/** The address of an initial member that the configuration file does not list. */
const UNKNOWN_ADDRESS = { host: '', paxos_port: 0 };

/**
 * The first configuration of every group: replicas 1 to `count` as voters. `count` is the number of initial members,
 * which may differ from the number of configured replicas. The addresses are only informational.
 */
export function initialConfigurationOf(count: number, replicas: readonly Replica[]): Configuration {
  return initialConfiguration(
    Array.from({ length: count }, (_, index) => {
      const id = index + 1;
      const { host, paxos_port: port } = replicas.find((replica) => replica.id === id) ?? UNKNOWN_ADDRESS;
      return { id, role: 'voter', incarnation: UNKNOWN_INCARNATION, host, port, site: '' };
    }),
  );
}

/** Encodes configurations as the first section of a checkpoint's payload. */
export function encodeConfigurations(configurations: readonly Configuration[]): Uint8Array[] {
  return configurations.flatMap(({ chosen_at, next_id, members }) => {
    const membership = encodeMembership({ based_on: chosen_at, next_id, members });
    const head = new Uint8Array(HEAD_BYTES);
    const view = new DataView(head.buffer);
    view.setUint32(0, members.length, true);
    view.setUint32(4, membership.length, true);
    return [head, membership];
  });
}

/** Decodes the output of `encodeConfigurations`. Throws LOG_CORRUPT if it is malformed or empty. */
export function decodeConfigurations(bytes: Uint8Array): Configuration[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const configurations: Configuration[] = [];
  for (let at = 0; at < bytes.length; ) {
    if (bytes.length < at + HEAD_BYTES) throw corrupt();
    const end = at + HEAD_BYTES + view.getUint32(at + 4, true);
    const membership =
      end > bytes.length ? null : decodeMembership(bytes.subarray(at + HEAD_BYTES, end), view.getUint32(at, true));
    if (membership === null) throw corrupt();
    const { based_on: chosen_at, next_id, members } = membership;
    configurations.push({ chosen_at, from: chosen_at === 0 ? 0 : chosen_at + MEMBERS_DELAY, next_id, members });
    at = end;
  }
  if (configurations.length === 0) throw corrupt();
  return configurations;
}

function corrupt(): PhxError {
  return new PhxError('LOG_CORRUPT', 'cannot decode the membership in a checkpoint');
}
