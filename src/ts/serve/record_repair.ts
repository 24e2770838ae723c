/** Repairs a node's record of its cluster with the member lists of its peers. */
import { isDeepStrictEqual } from 'node:util';
import type { Logger } from '../common/diagnostics/logger.js';
import { canonicalNodeAddress, type MemberList } from '../protocol/member_list.js';
import type { RpcClient } from '../rpc/client/client.js';
import { askMembers, newestList } from '../store_client/operator/member_list.js';
import { DamagedRecordError, type DataFolder, type NodeRecord, readServeIdentity } from './data_folder.js';
import { type NodeSettings, refuse } from './options.js';

/** The start fails if no peer answers, so this is generous. */
const ASK_TIMEOUT_MS = 5_000;

/** Reads a node's record, and fetches it from the peers if it is beyond repair. Rejects with PhxError CONFIG. */
export async function readOrFetchRecord(
  folder: DataFolder,
  { data, self, peers, join, logger }: NodeSettings,
  rpc: RpcClient,
): Promise<NodeRecord | null> {
  try {
    return await folder.read(logger);
  } catch (error) {
    if (!(error instanceof DamagedRecordError)) throw error;
    const identity = await readServeIdentity(folder.path);
    const others = [...peers, ...join].filter((address) => address !== self);
    const remembered = [...error.remains.matchAll(/"address": "([^"]+)"/g)].flatMap(
      ([, text = '']) => canonicalNodeAddress(text) ?? [],
    );
    const replies = await askMembers(rpc, identity === null ? [] : [...others, ...remembered], ASK_TIMEOUT_MS);
    const list = newestList(
      [...replies.values()].map(({ list }) => (list?.cluster === identity?.cluster ? list : null)),
    );
    // The replica number alone proves nothing, because a later member may have inherited it.
    const own_addresses = self === null ? remembered : [self];
    const own = list?.members.find(
      ({ replica, address }) => replica === identity?.replica && own_addresses.includes(address),
    );
    if (list === undefined || own === undefined) {
      refuse(
        `${error.message}. To fetch it from the cluster, start this node with --self and --peers while another node ` +
          `runs. If there is no other node, run \`phxqueue recover ${data} --data NEW_FOLDER\``,
      );
    }
    const record = { id: own.id, list };
    await folder.write(record);
    logger.warn({ problem: error.message }, 'fetched the member list from the peers; check the disk');
    return record;
  }
}

/**
 * Returns the list that most nodes have for the version of `own`, which wins a tie. One version has one content, so a
 * difference is damage to a file that had no checksum.
 */
export function agreedList(own: MemberList, others: readonly (MemberList | null)[], logger: Logger): MemberList {
  const lists = [own, ...others].filter((list) => list?.cluster === own.cluster && list.version === own.version);
  const votesFor = (list: MemberList | null): number => lists.filter((each) => isDeepStrictEqual(each, list)).length;
  const agreed = lists.toSorted((a, b) => votesFor(b) - votesFor(a))[0] ?? own;
  if (agreed !== own) logger.warn('cluster.json differs from that of the other nodes, and is replaced; check the disk');
  return agreed;
}
