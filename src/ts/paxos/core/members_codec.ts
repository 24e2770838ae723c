/**
 * Encodes the body of a membership value, which follows the header described in value.ts. Integers are little-endian:
 *
 *   0  u64  instance of the membership value that this one is based on, 0 for the initial members
 *   8  u32  next id: no member has ever had this id or a higher one
 *  12  for each member: u32 id, u8 role (0 learner, 1 voter), u8 host length, u8 site length, u8 zero,
 *      u32 port, u64 incarnation, then host and site in UTF-8
 */
import { assert } from '../../errors.js';

const HEADER_BYTES = 12;
const MEMBER_HEADER_BYTES = 20;
const TEXT_BYTES_MAX = 255;

/** A voter counts towards quorums. A learner only receives the chosen values. */
export type MemberRole = 'voter' | 'learner';

/** One member of a Paxos group. */
export interface Member {
  /** Unique within the group, and never reused. */
  readonly id: number;
  readonly role: MemberRole;
  /** Identifies the data folder with which the member joined: 16 hexadecimal digits. */
  readonly incarnation: string;
  readonly host: string;
  readonly port: number;
  /** Label of the site where the member runs; may be empty. */
  readonly site: string;
}

/** The content of a membership value: the complete member list after a change. */
export interface MembershipValue {
  /** Instance of the membership value that this one changes; 0 for the initial members. */
  readonly based_on: number;
  readonly next_id: number;
  readonly members: readonly Member[];
}

/** Encodes the body of a membership value. */
export function encodeMembership(membership: MembershipValue): Uint8Array {
  const rows = membership.members.map((member) => [textBytes(member.host), textBytes(member.site), member] as const);
  const bytes = rows.reduce((sum, [host, site]) => sum + MEMBER_HEADER_BYTES + host.length + site.length, HEADER_BYTES);
  const body = new Uint8Array(bytes);
  const view = new DataView(body.buffer);
  view.setBigUint64(0, BigInt(membership.based_on), true);
  view.setUint32(8, membership.next_id, true);
  let offset = HEADER_BYTES;
  for (const [host, site, member] of rows) {
    view.setUint32(offset, member.id, true);
    view.setUint8(offset + 4, member.role === 'voter' ? 1 : 0);
    view.setUint8(offset + 5, host.length);
    view.setUint8(offset + 6, site.length);
    view.setUint32(offset + 8, member.port, true);
    view.setBigUint64(offset + 12, BigInt(`0x${member.incarnation}`), true);
    body.set(host, offset + MEMBER_HEADER_BYTES);
    body.set(site, offset + MEMBER_HEADER_BYTES + host.length);
    offset += MEMBER_HEADER_BYTES + host.length + site.length;
  }
  assert(offset === bytes, 'the encoded members must fill the body exactly');
  return body;
}

/** Decodes a body with `count` members. Returns null if the bytes are malformed or the members are invalid. */
export function decodeMembership(body: Uint8Array, count: number): MembershipValue | null {
  if (body.length < HEADER_BYTES) return null;
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  const based_on = Number(view.getBigUint64(0, true));
  const members: Member[] = [];
  let offset = HEADER_BYTES;
  for (let index = 0; index < count; index += 1) {
    if (body.length < offset + MEMBER_HEADER_BYTES) return null;
    const host_end = offset + MEMBER_HEADER_BYTES + view.getUint8(offset + 5);
    const site_end = host_end + view.getUint8(offset + 6);
    if (site_end > body.length) return null;
    members.push({
      id: view.getUint32(offset, true),
      role: view.getUint8(offset + 4) === 1 ? 'voter' : 'learner',
      incarnation: view
        .getBigUint64(offset + 12, true)
        .toString(16)
        .padStart(16, '0'),
      host: textOf(body.subarray(offset + MEMBER_HEADER_BYTES, host_end)),
      port: view.getUint32(offset + 8, true),
      site: textOf(body.subarray(host_end, site_end)),
    });
    offset = site_end;
  }
  const membership = { based_on, next_id: view.getUint32(8, true), members };
  return offset === body.length && isValidMembership(membership) ? membership : null;
}

/** Whether the list has a voter, unique ids below `next_id`, and fields that fit the encoding. */
export function isValidMembership({ next_id, members }: Omit<MembershipValue, 'based_on'>): boolean {
  const ids = new Set(members.map(({ id }) => id));
  if (ids.size !== members.length || !members.some(({ role }) => role === 'voter')) return false;
  return members.every(
    ({ id, incarnation, host, site, port }) =>
      id > 0 &&
      id < next_id &&
      /^[0-9a-f]{16}$/.test(incarnation) &&
      port < 65_536 &&
      textBytes(host).length <= TEXT_BYTES_MAX &&
      textBytes(site).length <= TEXT_BYTES_MAX,
  );
}

function textBytes(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

function textOf(bytes: Uint8Array): string {
  return new TextDecoder().decode(bytes);
}
