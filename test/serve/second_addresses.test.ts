/** Which members count as ready: second addresses from release 0.4.0, and nodes that lag. Peers and Paxos are fakes. */
import { mock } from 'node:test';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { ClusterLists } from '../../src/ts/gateway/api/cluster/cluster_lists.js';
import { mapOfList } from '../../src/ts/protocol/cluster_map.js';
import {
  type ChangeReply,
  encodeJson,
  listOfAddresses,
  type MemberChange,
  type MemberList,
} from '../../src/ts/protocol/member_list.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { type RpcAddress, RpcClient } from '../../src/ts/rpc/client/client.js';
import { Members } from '../../src/ts/serve/members.js';
import { topologyOfMap } from '../../src/ts/store_client/operator/cluster_map.js';
import { like } from '../support/like.js';

/** Answers `MemberList` like ready nodes. `nodes` maps each address that answers to the member that it reaches. */
function peersOf(list: MemberList, nodes: Record<string, string>) {
  return async ({ ip, port }: RpcAddress) => {
    const self = nodes[`${ip}:${port}`];
    const reply = self && { list, self, peers: [], reason: '', acted_on: 0, replicas: null };
    return { result: RetCode.OK, body: encodeJson(reply ?? {}) };
  };
}

interface Cluster {
  addresses: string[];
  nodes: Record<string, string>;
  replicas: number[];
  lag_reason?: string;
}

/** Starts the first member. */
function startMember(t: ExecutionContext, { addresses, nodes, replicas, lag_reason = '' }: Cluster): Members {
  const list = listOfAddresses('c0', addresses);
  const members = new Members({
    self: { id: 1, replica: 1, address: 'a:1', state: 'member' },
    list,
    site: '',
    exchange: { map: mapOfList(list), answer: () => ({}) },
    rpc: { call: peersOf(list, nodes) } as never,
    logger: SILENT_LOGGER,
    save: async () => undefined,
    onSites: () => undefined,
    onList: () => undefined,
    onFatal: (error) => t.fail(String(error)),
  });
  const node = {
    votes: true,
    not_ready_reason: '',
    lag_reason,
    mastership: () => ({ role: 'master' }),
    featureLevel: () => 4,
    propose: async () => ({ result: true }),
    upgrade: { members: replicas, levels: [4] },
    membership: { newest: [], joining_replicas: [], configure: () => undefined, reconfigure: async () => undefined },
  };
  members.start({ node, log: {}, machine: { features: () => ({ member_list: { revision: 0 } }) } } as never);
  t.teardown(() => members.close());
  return members;
}

/** Asks the first member for a change, and resolves to a refusal's text or the members' states. */
async function outcomeOf(t: ExecutionContext, change: MemberChange, cluster: Cluster): Promise<string> {
  const answer = await startMember(t, cluster).methods['ChangeMembers']?.(encodeJson(change), {} as never);
  const reply: ChangeReply = JSON.parse(Buffer.concat(answer?.body ?? []).toString());
  return 'code' in reply ? reply.detail : reply.list.members.map(({ state }) => state).join();
}

test('a second address does not count towards the majority that a change needs', async (t) => {
  const cluster = { addresses: ['a:1', 'b:1', 'c:1'], nodes: { 'b:1': 'b:1', 'c:1': 'b:1' }, replicas: [1, 2] };
  t.regex(await outcomeOf(t, { action: 'add', address: 'd:1' }, cluster), /would lose the majority.* c:1 /);
});

test('a second address of the only node can be removed, unlike a second voter that is down', async (t) => {
  const [remove, addresses] = [{ action: 'remove', address: 'b:1' } as const, ['a:1', 'b:1']];
  t.is(await outcomeOf(t, remove, { addresses, nodes: { 'b:1': 'a:1' }, replicas: [1] }), 'member,leaving');
  t.regex(await outcomeOf(t, remove, { addresses, nodes: {}, replicas: [1, 2] }), /would lose the majority/);
});

test('the list of members shows a second address as not ready', async (t) => {
  const list = listOfAddresses('c0', ['a:1', 'b:1']);
  const call = mock.method(RpcClient.prototype, 'call', peersOf(list, { 'a:1': 'a:1', 'b:1': 'a:1' }));
  t.teardown(() => call.mock.restore());
  const context = { topology: () => topologyOfMap(mapOfList(list)) };
  like(t, await ClusterLists.use(context as never, (lists) => lists.describe(list)), [
    { ready: true },
    { ready: false, reason: 'it is another address of the node a:1' },
  ]);
});

const LAGGING: Cluster = {
  addresses: ['a:1', 'b:1', 'c:1'],
  nodes: { 'b:1': 'b:1' },
  replicas: [1, 2, 3],
  lag_reason: 'catching up',
};

test('a dead node can be replaced while another one lags', async (t) => {
  t.is(await outcomeOf(t, { action: 'replace', address: 'c:1', by: 'd:1' }, LAGGING), 'member,member,member');
});

test.serial('a node that lags is a working voter to its peers, but is listed as not ready', async (t) => {
  const answer = await startMember(t, LAGGING).methods['MemberList']?.(encodeJson({}), {} as never);
  const body = Buffer.concat(answer?.body ?? []);
  t.is(JSON.parse(body.toString()).reason, '');
  const call = mock.method(RpcClient.prototype, 'call', async () => ({ result: RetCode.OK, body }));
  t.teardown(() => call.mock.restore());
  const list = listOfAddresses('c0', LAGGING.addresses);
  const context = { topology: () => topologyOfMap(mapOfList(list)) };
  const [first] = await ClusterLists.use(context as never, (lists) => lists.describe(list));
  t.deepEqual([first?.ready, first?.reason], [false, 'catching up']);
});
