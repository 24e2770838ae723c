/** The routes that list and change the nodes of a cluster that `phxqueue serve` runs. */
import { setTimeout as delay } from 'node:timers/promises';
import { PROCESS_ENVIRONMENT } from '../../common/environment.js';
import type { TlsSettings } from '../../common/net/tls_settings.js';
import {
  type ChangeReply,
  encodeJson,
  MEMBER_STATES,
  type MemberChange,
  type MemberList,
  type MemberListReply,
} from '../../protocol/member_list.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { RetCode } from '../../protocol/ret_code.js';
import { type RpcAddress, RpcClient } from '../../rpc/client/client.js';
import { callJson, newestList, rpcAddressOf } from '../../store_client/operator/member_list.js';
import { stampOf } from '../../store_client/queues/change.js';
import type { Topology } from '../../store_client/queues/connection.js';
import { beginChange } from './change.js';
import { ApiError } from './problem.js';
import type { Call } from './route.js';
import { type Route, route } from './route.js';
import { type Static, Type } from './schema.js';

const URL = '/v1/cluster/members';
const ADMIN = { right: 'admin', on_queue: false } as const;
const LIST_TIMEOUT_MS = 3_000;
/** One attempt includes the master's check of all nodes and its proposal. */
const CHANGE_TIMEOUT_MS = 10_000;
/** How long a change is retried while the cluster elects a master. */
const RETRY_FOR_MS = 15_000;
const RETRY_MS = 200;

const Address = Type.String({ maxLength: 300, description: "A node's `--self` address, such as `db4:7401`." });
const AddressField = Type.Object({ address: Address });
const Members = Type.Object(
  {
    version: Type.Integer({ description: 'Rises with every change of the list.' }),
    members: Type.Array(
      Type.Object({
        address: Type.Nullable(Type.String({ description: 'Null for a single node without a peer port.' })),
        state: Type.Enum(MEMBER_STATES),
        ready: Type.Boolean({ description: 'Whether the node is running, votes and has caught up.' }),
        reason: Type.Optional(Type.String({ description: 'Why the node is not ready.' })),
      }),
    ),
  },
  { title: 'Members' },
);

/** The reply of every route in this file. */
export type Members = Static<typeof Members>;

/** The routes of `phxqueue cluster members`. */
export const MEMBER_ROUTES: readonly Route[] = [
  route({
    method: 'GET',
    url: URL,
    name: 'listMembers',
    summary: 'List the nodes of the cluster',
    access: { right: 'monitor', on_queue: false },
    replies: { 200: Members },
    handle: ({ topology, peer_tls }) =>
      withRpc(peer_tls, async (rpc) => describe(rpc, await readList(rpc, topology()), topology())),
  }),
  route({
    method: 'POST',
    url: URL,
    name: 'addMember',
    summary: 'Add a node, which joins once it runs with --join',
    access: ADMIN,
    body: AddressField,
    replies: { 200: Members },
    handle: ({ body, ...call }) => change(call, { action: 'add', address: body.address }),
  }),
  route({
    method: 'POST',
    url: `${URL}/:address/replace`,
    name: 'replaceMember',
    summary: 'Give the place of a node to a new one',
    access: ADMIN,
    params: AddressField,
    body: AddressField,
    replies: { 200: Members },
    handle: ({ params, body, ...call }) =>
      change(call, { action: 'replace', address: params.address, by: body.address }),
  }),
  route({
    method: 'DELETE',
    url: `${URL}/:address`,
    name: 'removeMember',
    summary: 'Start to remove a node, which stays on the list until that is complete',
    access: ADMIN,
    params: AddressField,
    replies: { 200: Members },
    handle: ({ params, ...call }) => change(call, { action: 'remove', address: params.address }),
  }),
];

/** Tries the nodes in turn, because only the master of the list accepts a change. */
async function change(call: Omit<Call, 'params' | 'body'>, wanted: MemberChange): Promise<Members> {
  const { topology, peer_tls } = call;
  const { change, signal } = await beginChange(call);
  return withRpc(peer_tls, async (rpc) => {
    // This fails at once if there is no cluster to change.
    await readList(rpc, topology());
    const until_ms = Math.min(change.until_ms, performance.now() + RETRY_FOR_MS);
    const offsets = new Map<string, number>();
    let outcome_unknown = false;
    let detail = 'no node answered';
    do {
      for (const address of nodesOf(topology())) {
        const timeout_ms = Math.min(CHANGE_TIMEOUT_MS, Math.floor(change.until_ms - performance.now()));
        if (signal.aborted || timeout_ms <= 0) throw new QueueError('unavailable', detail, true);
        const node = `${address.ip} ${address.port}`;
        const attempt = { timeout_ms, offset_ms: offsets.get(node) ?? 0, outcome_unknown };
        const request = { ...wanted, stamp: stampOf(change, PROCESS_ENVIRONMENT, attempt) };
        const reply = await callJson<ChangeReply>(rpc, address, 'ChangeMembers', request, timeout_ms);
        if (reply !== null && 'list' in reply) return describe(rpc, reply.list, topology());
        if (reply !== null && reply.code !== 'unavailable') throw new ApiError(reply.code, reply.detail);
        if (reply?.now_ms !== undefined) offsets.set(node, reply.now_ms - Date.now());
        outcome_unknown = true;
        detail = reply?.detail ?? detail;
      }
      await delay(RETRY_MS);
    } while (performance.now() < until_ms);
    throw new QueueError('unavailable', detail, true);
  });
}

async function readList(rpc: RpcClient, topology: Topology): Promise<MemberList> {
  const replies = await Promise.all(nodesOf(topology).map((address) => ask(rpc, address)));
  const list = newestList(replies.map((reply) => reply?.list));
  if (list !== undefined) return list;
  if (replies.some((reply) => reply !== null))
    throw new ApiError('unavailable', 'this node has not joined a cluster yet');
  if ((await Promise.all(nodesOf(topology).map((address) => lacksMemberList(rpc, address)))).includes(true)) {
    throw new ApiError('defined_in_files', 'the configuration files list the replicas: use `store_tool_main members`');
  }
  throw new ApiError('unavailable', 'no node answered');
}

/** Adds each node's own view of its readiness. */
async function describe(rpc: RpcClient, list: MemberList, topology: Topology): Promise<Members> {
  const members = list.members.map(async ({ address, state }) => {
    const [target] = address === '' ? nodesOf(topology) : [rpcAddressOf(address)];
    const reply = target === undefined ? null : await ask(rpc, target);
    const is_foreign = reply?.list != null && reply.list.cluster !== list.cluster;
    const reason = is_foreign ? 'it belongs to another cluster' : (reply?.reason ?? 'it does not answer');
    return { address: address || null, state, ready: reason === '', ...(reason !== '' && { reason }) };
  });
  return { version: list.version, members: await Promise.all(members) };
}

function ask(rpc: RpcClient, address: RpcAddress): Promise<MemberListReply | null> {
  return callJson<MemberListReply>(rpc, address, 'MemberList', {}, LIST_TIMEOUT_MS);
}

function nodesOf({ stores }: Topology): readonly RpcAddress[] {
  return stores[0]?.addrs ?? [];
}

/** Whether a node replies that it has no such method, as a store from configuration files does. */
function lacksMemberList(rpc: RpcClient, address: RpcAddress): Promise<boolean> {
  const call = rpc.call(address, 'store', 'MemberList', encodeJson({}), { timeout_ms: LIST_TIMEOUT_MS });
  return call.then(
    ({ result }) => result === RetCode.SYS,
    () => false,
  );
}

async function withRpc<T>(tls: TlsSettings | undefined, work: (rpc: RpcClient) => Promise<T>): Promise<T> {
  const rpc = new RpcClient({ tls });
  try {
    return await work(rpc);
  } finally {
    await rpc.close();
  }
}
