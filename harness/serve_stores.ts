/** Adds stores to a cluster of real `phxqueue serve` processes. */
import type { Store } from '../src/ts/gateway/api/cluster/store_routes.js';
import { Transport } from '../src/ts/sdk/transport/transport.js';
import type { ServeCluster, ServeProcess } from './serve_cluster.js';

const TIMEOUT_MS = 120_000;

/** Starts a cluster's first store as one node with a peer port, and resolves once it is ready. */
export async function startFirstNode(cluster: ServeCluster, ...flags: string[]): Promise<ServeProcess> {
  const node = await cluster.newNode();
  await node.start(['--self', node.address, '--peers', node.address, ...flags]).ready();
  return node;
}

/** Starts a node that joins the cluster of `known`. It does not wait until the node is ready. */
export function startJoining(node: ServeProcess, known: ServeProcess, ...flags: string[]): ServeProcess {
  return node.start(['--join', known.address, '--self', node.address, ...flags]);
}

/** Puts a store of new nodes on the store list, through the cluster's first node, and does not start them. */
export async function listNewStore(cluster: ServeCluster, count = 1): Promise<{ id: number; nodes: ServeProcess[] }> {
  const nodes: ServeProcess[] = [];
  while (nodes.length < count) nodes.push(await cluster.newNode());
  const transport = new Transport(cluster.url, { timeoutMs: TIMEOUT_MS });
  try {
    const body = { addresses: nodes.map(({ address }) => address) };
    const { id } = await transport.request<Store>('POST', '/v1/cluster/stores', { body, repeatable: true });
    return { id, nodes };
  } finally {
    transport.close();
  }
}

/** Adds a store of new nodes, and resolves to them once it is active. */
export async function addStore(cluster: ServeCluster, count = 1): Promise<ServeProcess[]> {
  const { nodes } = await listNewStore(cluster, count);
  await Promise.all(nodes.map((node) => startJoining(node, cluster.node(0)).ready()));
  return nodes;
}
