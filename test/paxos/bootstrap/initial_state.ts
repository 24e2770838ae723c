/** The state of a new Paxos group, for tests that build or read its log. */
import { crc32 } from 'node:zlib';
import { initialConfigurationOf } from '../../../src/ts/paxos/checkpoint/members_format.js';
import type { RestoreDefaults } from '../../../src/ts/paxos/storage/records.js';

/** Three voters with the member ids 1, 2 and 3. */
export const INITIAL_CONFIGURATION = initialConfigurationOf(
  3,
  [1, 2, 3].map((id) => ({ id, host: '127.0.0.1', paxos_port: 5_000 + id })),
);

/** The starting point for replaying the log of such a group. */
export const INITIAL_GROUP_STATE: RestoreDefaults = { initial_members: INITIAL_CONFIGURATION, checksum: crc32 };
