/** What a group begins with in tests of what its log holds. */
import { crc32 } from 'node:zlib';
import { initialConfigurationOf } from '../../../src/ts/paxos/checkpoint/members_format.js';
import type { RestoreDefaults } from '../../../src/ts/paxos/storage/records.js';

export const INITIAL_CONFIGURATION = initialConfigurationOf(
  3,
  [1, 2, 3].map((id) => ({ id, host: '127.0.0.1', paxos_port: 5_000 + id })),
);

export const INITIAL_GROUP_STATE: RestoreDefaults = { initial_members: INITIAL_CONFIGURATION, checksum: crc32 };
