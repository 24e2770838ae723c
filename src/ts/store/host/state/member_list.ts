/**
 * The replicated member list of `phxqueue serve`: a compare-and-set register whose content the store does not read.
 *
 *   command                kind 20 | version 1 | based_on u32 | content
 *   section "member_list"  revision u32 | content
 */

import { PhxError } from '../../../errors.js';
import { levelOf } from '../../queue/stored_levels.js';
import type { Feature } from './feature.js';

/** The Paxos group that holds the member list. */
export const MEMBER_LIST_GROUP = 0;
export const MEMBER_LIST_KIND = 20;
const VERSION = 1;
const HEADER_BYTES = 6;
const REVISION_BYTES = 4;

/** The register. `revision` counts its writes. */
export interface MemberListState {
  revision: number;
  content: Uint8Array;
}

/** Replaces the content, unless the register has been written since revision `based_on`. */
export interface MemberListCommand {
  readonly kind: typeof MEMBER_LIST_KIND;
  readonly based_on: number;
  readonly content: Uint8Array;
}

/** Registers the command, whose result is whether it took effect, and the snapshot section. */
export const MEMBER_LIST_FEATURE: Feature<{ member_list: MemberListState }, MemberListCommand> = {
  level: levelOf('named_queues'),
  commands: [
    {
      kind: MEMBER_LIST_KIND,
      versions: [VERSION],
      validate: (bytes) => (bytes.length > HEADER_BYTES ? null : 'the MEMBER_LIST command has no content'),
      decode: (bytes) => ({
        kind: MEMBER_LIST_KIND,
        based_on: bytes.readUInt32LE(2),
        content: bytes.subarray(HEADER_BYTES),
      }),
      apply: ({ based_on, content }, { features: { member_list } }) => {
        if (based_on !== member_list.revision) return false;
        member_list.revision += 1;
        member_list.content = Uint8Array.from(content);
        return true;
      },
    },
  ],
  sections: {
    member_list: ({ features: { member_list } }) =>
      member_list.revision === 0 ? [] : [u32(member_list.revision), member_list.content],
  },
  decode: (sections) => {
    const section = sections.get('member_list');
    if (section === undefined) return { revision: 0, content: new Uint8Array() };
    if (section.length <= REVISION_BYTES) throw new PhxError('LOG_CORRUPT', 'the member list in a snapshot is cut off');
    const bytes = Buffer.from(section);
    return { revision: bytes.readUInt32LE(), content: Uint8Array.from(bytes.subarray(REVISION_BYTES)) };
  },
};

/** Encodes the command. */
export function encodeMemberListCommand(based_on: number, content: Uint8Array): Uint8Array[] {
  return [Uint8Array.of(MEMBER_LIST_KIND, VERSION), u32(based_on), content];
}

function u32(value: number): Buffer {
  const bytes = Buffer.alloc(REVISION_BYTES);
  bytes.writeUInt32LE(value);
  return bytes;
}
