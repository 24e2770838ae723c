/** What a gateway tells and asks the nodes, which are scripted here. */

import test, { type ExecutionContext } from 'ava';
import { lineLogger, SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { ClusterLists } from '../../../src/ts/gateway/api/cluster/cluster_lists.js';
import { ClusterClock } from '../../../src/ts/gateway/cluster_clock.js';
import { watchPeerTopology } from '../../../src/ts/gateway/process/peer_topology.js';
import {
  decodeJson,
  encodeJson,
  listOfAddresses,
  type MemberList,
  type MemberListRequest,
} from '../../../src/ts/protocol/member_list.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcServer } from '../../../src/ts/rpc/server/server.js';
import { topologyOfNodes } from '../../../src/ts/store_client/operator/cluster_map.js';
import { until } from '../../support/waiting.js';

const host = '127.0.0.1';

async function startNode(t: ExecutionContext, is_member: boolean) {
  const requests: (MemberListRequest | null)[] = [];
  let list: MemberList | null = null;
  const answer = async (body: Uint8Array) => {
    requests.push(decodeJson<MemberListRequest>(body));
    return { result: RetCode.OK, body: [encodeJson({ list })].flat() };
  };
  const methods = { MemberList: answer };
  const server = await RpcServer.listen({ host, port: 0, service: 'store', methods, logger: SILENT_LOGGER });
  t.teardown(() => server.close(0));
  if (is_member) list = listOfAddresses('abc', [`${host}:${server.port}`]);
  return { port: server.port, requests };
}

test('announces a changed store list to the nodes, but no map of a cluster that has always had one store', async (t) => {
  const { port, requests } = await startNode(t, true);
  const topology = () => topologyOfNodes([{ ip: host, port }]);
  await ClusterLists.use({ topology, peer_tls: undefined, clock: new ClusterClock() }, async (lists) => {
    await lists.announce({});
    await lists.announce({ store_list: { ...lists.map.store_list, version: 1 } });
  });
  const versions = requests.flatMap((request) => request?.map?.store_list.version ?? []);
  t.deepEqual(versions, [1]);
});

test('warns only once while no peer reports the members', async (t) => {
  const { port, requests } = await startNode(t, false);
  const levels: string[] = [];
  const logger = lineLogger((level) => levels.push(level));
  const peers = await watchPeerTopology([{ host, port }], logger, undefined, 1);
  t.teardown(() => peers.close());
  await until('the third poll has begun', () => requests.length >= 3);
  t.deepEqual(levels, ['warn']);
});
