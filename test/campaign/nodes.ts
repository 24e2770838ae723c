/** Runs two stores, and watches their exits and their logs. */
import type { ExecutionContext } from 'ava';
import type { ServeProcess } from '../../harness/serve_cluster.js';
import { addStore, startFirstNode } from '../../harness/serve_stores.js';
import type { ClusterJson } from '../../src/ts/gateway/cluster/schemas.js';
import { request, startCluster } from '../serve/fixture.js';
import type { Findings } from './findings.js';
import { eventually } from './workload.js';

/** Stores of one node need much less CPU, but have no failovers. */
const STORE_NODES = Number(process.env['PHXQUEUE_TEST_STORE_NODES'] ?? 3);
/** Matches errors, programming mistakes at any level, and whatever Node.js itself prints. */
const SUSPECT_LINE = /"level":"(?:error|fatal)"|(?:Type|Range|Reference|Assertion)Error|RECONCILIATION|^[^{]/;
/** The errors that the manual gives for a store without a majority. */
const OUTAGE_LINE = /MASTERSTAT|cannot refresh the API keys/;

/** The nodes of a campaign. */
export class Nodes {
  readonly all: readonly ServeProcess[];
  readonly stores: readonly (readonly ServeProcess[])[];
  readonly #findings: Findings;
  readonly #ending = new Set<ServeProcess>();

  private constructor(all: readonly ServeProcess[], findings: Findings) {
    this.all = all;
    this.stores = [all.slice(0, STORE_NODES), all.slice(STORE_NODES)];
    this.#findings = findings;
    for (const node of all) void this.#watch(node);
  }

  /** Resolves once both stores are active. */
  static async start(t: ExecutionContext, findings: Findings): Promise<Nodes> {
    // Node.js would parse the extra certificates at each of the many starts.
    const cluster = await startCluster(t, {
      nodes: STORE_NODES === 1 ? 0 : STORE_NODES,
      env: { NODE_EXTRA_CA_CERTS: '' },
    });
    if (STORE_NODES === 1) await startFirstNode(cluster);
    await addStore(cluster, STORE_NODES);
    return new Nodes(cluster.nodes, findings);
  }

  /** Resolves to the master of a store's first Paxos group, or during an election to its first node. */
  async master(store: readonly ServeProcess[]): Promise<ServeProcess[]> {
    const { nodes, stores } = await request<ClusterJson>(store, 'GET', '/v1/cluster');
    const id = this.stores.indexOf(store) + 1;
    const replica = stores.find(({ store_id }) => store_id === id)?.masters[0];
    const master = nodes.find((node) => node.store_id === id && node.replica === replica) ?? store[0];
    return store.filter(({ address }) => address === master?.address);
  }

  /** Sends a signal to the nodes, and waits until they have exited and their logs are checked. */
  async end(nodes: readonly ServeProcess[], signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    for (const node of nodes) {
      this.#ending.add(node);
      node.signal(signal);
    }
    await Promise.all(nodes.map((node) => node.exited()));
  }

  /** Starts the nodes again, and waits until they are ready. */
  async restart(nodes: readonly ServeProcess[]): Promise<void> {
    for (const node of nodes) void this.#watch(node.start());
    for (const node of nodes) {
      // `ready` alone would give up sooner than the workloads do.
      await eventually(`${node.address} is ready`, () => !node.running || node.output.join().includes('"msg":"ready"'));
      await node.ready();
    }
  }

  async #watch(node: ServeProcess): Promise<void> {
    const name = `node-${this.all.indexOf(node)}`;
    this.#ending.delete(node);
    const status = await node.exited();
    this.#findings.save(name, node.output.join('\n'));
    if (!this.#ending.has(node)) this.#findings.report(name, `exited by itself with status ${status}`);
    else if (status !== null && status !== 0) this.#findings.report(name, `stopped with status ${status}`);
    const errors = node.output.filter((line) => SUSPECT_LINE.test(line) && !OUTAGE_LINE.test(line));
    if (errors.length > 0) this.#findings.report(name, errors.join('\n'));
  }
}
