/**
 * Finds out which cluster a node belongs to, before its store starts. A node with an empty folder writes nothing until
 * it knows, so wrong flags leave the folder empty.
 */
import { setTimeout as delay } from 'node:timers/promises';
import {
  decodeJson,
  encodeJson,
  isMemberList,
  type MemberList,
  type MemberListReply,
  type MemberListRequest,
} from '../protocol/member_list.js';
import { RetCode } from '../protocol/ret_code.js';
import type { RpcClient } from '../rpc/client/client.js';
import { type RpcAnswer, RpcServer } from '../rpc/server/server.js';
import { askMembers, newestList } from '../store_client/operator/member_list.js';
import { initialList } from './changes.js';
import type { NodeRecord } from './data_folder.js';
import { type NodeSettings, peerListener, refuse } from './options.js';
import { agreedList } from './record_repair.js';

/** How long a node waits for a peer's member list. */
export const ASK_TIMEOUT_MS = 1_000;
const RETRY_MS = 200;
/**
 * How long a node without peers listens before it creates a cluster. If it has only lost its disk, the members of its
 * cluster call it within this time, which is two of their slowest rounds.
 */
const LISTEN_FIRST_MS = 3_000;
const REQUEST_BYTES_MAX = 64 * 1024;

/** The parts of a node that discovery uses. */
export interface DiscoveryOptions {
  readonly settings: NodeSettings;
  readonly rpc: RpcClient;
  readonly signal: AbortSignal;
  /** Called with the reason for which the node is waiting. `is_mistake` means that waiting alone will not help. */
  readonly onWaiting: (reason: string, is_mistake: boolean) => void;
}

/** Returns a node's peer address: `--self`, or else the recorded one if the node has peers. */
export function ownAddress({ self }: NodeSettings, record: NodeRecord | null): string | null {
  if (self !== null || record === null || record.list.members.length === 1) return self;
  return record.list.members.find(({ id }) => id === record.id)?.address ?? null;
}

/** Waits until a node with an empty folder has created a cluster, or is on the member list of an existing one. */
export async function findCluster(options: DiscoveryOptions): Promise<NodeRecord> {
  const { settings, rpc, signal } = options;
  const { self, peers, join, logger } = settings;
  if (self === null) return { id: 1, list: initialList(['']) };
  let received: MemberList | undefined;
  const answer = async (body: Uint8Array): Promise<RpcAnswer> => {
    const { list } = decodeJson<MemberListRequest>(body);
    if (isMemberList(list) && list.members.some(({ address }) => address === self)) received = list;
    return { result: RetCode.OK, body: [encodeJson(reply)] };
  };
  const reply: MemberListReply = { list: null, peers, reason: 'it has not joined yet', acted_on: 0, replicas: null };
  const server = await RpcServer.listen({
    ...peerListener(settings, self),
    tls: settings.tls,
    signal,
    service: 'store',
    methods: { MemberList: answer },
    limits: { body_bytes_max: REQUEST_BYTES_MAX },
    logger,
    // The members already send Paxos messages and other calls, which this server would report as invalid requests.
    request_logger: { ...logger, info: logger.debug.bind(logger), warn: logger.debug.bind(logger) },
  });
  try {
    const others = [...peers, ...join].filter((address) => address !== self);
    if (others.length === 0) await delay(LISTEN_FIRST_MS, undefined, { signal });
    for (;;) {
      const replies = await askMembers(rpc, others, ASK_TIMEOUT_MS);
      const list = chooseCluster(options, self, replies, received);
      const member = list?.members.find(({ address }) => address === self);
      if (list !== undefined && member !== undefined) return { id: member.id, list };
      if (list !== undefined) options.onWaiting(notListed(list, self), false);
      await delay(RETRY_MS, undefined, { signal });
    }
  } finally {
    await server.close(0);
  }
}

/** Returns the list of the cluster that the other nodes belong to, or of a new one, or undefined to wait. */
function chooseCluster(
  options: DiscoveryOptions,
  self: string,
  replies: ReadonlyMap<string, MemberListReply>,
  received: MemberList | undefined,
): MemberList | undefined {
  const holders = [...replies].filter(([, { list }]) => list !== null);
  const lists = holders.map(([, { list }]) => list);
  if (new Set(lists.map((list) => list?.cluster)).size > 1) {
    const nodes = holders.map(([address]) => address).sort();
    const remedy = 'stop the nodes of the wrong one, or name only the right one with --join';
    return void options.onWaiting(`${nodes.join(', ')} belong to different clusters: ${remedy}`, true);
  }
  return newestList(lists) ?? received ?? newCluster(options, self, replies);
}

/** The first of the peers creates the cluster, once all of them have answered with empty folders and the same list. */
function newCluster(
  { settings: { peers, join }, onWaiting }: DiscoveryOptions,
  self: string,
  replies: ReadonlyMap<string, MemberListReply>,
): MemberList | undefined {
  if (join.length > 0) return void onWaiting(`waiting for a node of an existing cluster at ${join.join(', ')}`, false);
  if (peers.length === 0) return initialList([self]);
  if (!peers.includes(self)) refuse(`--peers must include this node's address, ${self}, spelled as in --self`);
  for (const [address, reply] of replies) {
    if (String(reply.peers) === String(peers)) continue;
    const difference = `this node has ${peers}, but ${address} has ${String(reply.peers) || 'none'}`;
    return void onWaiting(`the nodes have different --peers: ${difference}; give every node the same list`, true);
  }
  const absent = peers.filter((address) => address !== self && !replies.has(address));
  if (absent.length > 0) {
    return void onWaiting(`waiting for ${absent.join(', ')}: a new cluster starts once all its nodes are up`, false);
  }
  return peers[0] === self ? initialList(peers) : undefined;
}

function notListed({ members }: MemberList, self: string): string {
  const nodes = members.map(({ address }) => address).join(', ');
  return `waiting to be added to the cluster of ${nodes}: run \`phxqueue cluster members add ${self}\``;
}

/** Brings the record of a restarting node up to date. Throws PhxError CONFIG if the flags contradict it. */
export async function confirmCluster({ settings, rpc }: DiscoveryOptions, record: NodeRecord): Promise<NodeRecord> {
  const { data, peers, join } = settings;
  const self = ownAddress(settings, record);
  const { id } = record;
  const known = record.list.members.filter((member) => member.id !== id).map(({ address }) => address);
  const others = [...known, ...peers, ...join].filter((address) => address !== self);
  const replies = await askMembers(rpc, others, ASK_TIMEOUT_MS);
  const lists = [...replies.values()].map(({ list }) => list).filter((list) => list?.cluster === record.list.cluster);
  const list = newestList([agreedList(record.list, lists, settings.logger), ...lists]) ?? record.list;
  const has_never_had_peers = list.version === 0 && list.members.length === 1;
  const is_foreign = lists.length === 0 && join.some((address) => replies.get(address)?.list != null);
  if (join.length > 0 && (has_never_had_peers || is_foreign)) {
    refuse(`${data} holds the data of another cluster; a node needs an empty data folder to join ${join.join(', ')}`);
  }
  // Several such nodes would otherwise run as separate clusters, although their flags describe one.
  if (peers.length > 1 && has_never_had_peers) {
    refuse(
      `${data} holds the data of a single node, but --peers creates a new cluster. To keep the data, start this node ` +
        'with --self alone and run `phxqueue cluster members add` for each other node. Otherwise use an empty folder',
    );
  }
  const member = list.members.find((listed) => listed.id === id);
  if (member === undefined) {
    refuse(`this node was removed from its cluster; to add it again, start it with an empty folder instead of ${data}`);
  }
  // No other node needs to find the only member, so its address is whatever the flags say.
  if (list.members.length === 1) return { id, list: { ...list, members: [{ ...member, address: self ?? '' }] } };
  if (member.address !== self) {
    refuse(
      `${data} belongs to the member at ${member.address}, but this node is ${self}. If this node was replaced, ` +
        `delete the folder. To move the member, run \`phxqueue cluster members replace ${member.address} ${self}\``,
    );
  }
  return { id, list };
}
