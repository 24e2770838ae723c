/** Starts and reads the cluster of the fixtures of release 0.3.0 and later, which has two stores of one node each. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { basename } from 'node:path';
import { text } from 'node:stream/consumers';
import { until } from '../../support/waiting.js';
import { pack } from '../archive.js';
import { readLevel4 } from './level_4_states.js';
import { ADMIN_SECRET, type Contents, FixtureCluster, PEERS, PLACES } from './released_cluster.js';

/** The ids of the stores. */
export const STORES = [1, 2] as const;
/** The beginnings of the names of the queues with job features. Each place has one set of queues in each store. */
export const PREFIXES = PLACES.flatMap((place) => STORES.map((store) => `${place}-${store}`));
/** The port in the recorded push settings. `preload.ts` leads it to the receiver of a `TwoStores`. */
export const PUSH_PORT = 17409;

/** The keys that sign the pushed requests in the fixtures of a feature level, newest first. */
export function pushKeysOf(level: number): Buffer[] {
  return ['fixture', ...(level >= 6 ? ['replaced', 'oldest'] : [])].map((fill) => Buffer.alloc(32, fill));
}

/** A request that the cluster has pushed. */
export interface Pushed {
  readonly path: string | undefined;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

/** The nodes of both stores, and a receiver for their pushed messages. */
export class TwoStores {
  readonly fixture: FixtureCluster;
  readonly pushed: Pushed[];
  /** Ends the nodes and the receiver, and deletes the data. */
  readonly close: () => Promise<void>;

  private constructor(fixture: FixtureCluster, pushed: Pushed[], close: () => Promise<void>) {
    this.fixture = fixture;
    this.pushed = pushed;
    this.close = close;
  }

  /** Prepares nodes that run `program`, without starting them. */
  static async create(program: string, now_ms: number, modules: string[] = []): Promise<TwoStores> {
    const pushed: Pushed[] = [];
    const receiver = createServer(async (request, response) => {
      pushed.push({ path: request.url, headers: request.headers, body: await text(request) });
      response.end();
    });
    await once(receiver.listen(0, '127.0.0.1'), 'listening');
    const { port } = receiver.address() as AddressInfo;
    const fixture = await FixtureCluster.create(program, STORES.length, now_ms, modules, { [PUSH_PORT]: port });
    return new TwoStores(fixture, pushed, async () => {
      await fixture.cluster.close();
      receiver.close();
    });
  }

  /** Starts a new cluster with API keys, and adds the second store. Both nodes get `other_flags`. */
  async found(other_flags: string[]): Promise<void> {
    const flags = [...this.fixture.keyFlags(ADMIN_SECRET), ...other_flags];
    await this.#startNode(0, [`--peers=${PEERS[0]}`, ...flags]);
    await this.fixture.run('cluster', 'stores', 'add', PEERS[1]);
    await this.#startNode(1, flags);
    const { api } = this.fixture;
    const areActive = async (): Promise<boolean> =>
      (await api.call<{ stores: { state: string }[] }>('GET', 'cluster/stores')).stores[1]?.state === 'active';
    await until('store 2 is active', areActive);
  }

  /** Starts both nodes on the data in their folders, and waits until they are ready. */
  async start(): Promise<void> {
    await Promise.all([this.#startNode(0), this.#startNode(1)]);
  }

  /** Stops both nodes, and writes their folders to an archive. */
  async archive(file: string): Promise<void> {
    const { folder, nodes } = this.fixture.cluster;
    await Promise.all(nodes.map((node) => node.stop()));
    const names = nodes.map(({ data }) => basename(data));
    await pack(folder, names, file);
  }

  /** Restores each store of a backup into the folder of its node. Both get `shared_flags`. */
  async restore(backup: string, ...shared_flags: string[]): Promise<void> {
    const restore = (index: 0 | 1, ...flags: string[]): Promise<string> => {
      const { data } = this.fixture.cluster.node(index);
      const place = [`--data=${data}`, `--store=${STORES[index]}`, `--self=${PEERS[index]}`];
      return this.fixture.run('backup', 'restore', backup, ...place, ...shared_flags, ...flags);
    };
    const output = await restore(0);
    const id = /--cluster-id (\w+)/.exec(output)?.[1];
    assert.ok(id, output);
    await restore(1, `--cluster-id=${id}`);
  }

  /**
   * Extends `Api.everything` with stores, tenants, results, schedules, sources, waiting sends and push settings. With
   * the `ids` of a `Contents`, it also reads the states of level 4 and above.
   */
  async everything(ids?: Contents['ids']): Promise<unknown> {
    const { api } = this.fixture;
    const paths = PREFIXES.flatMap((prefix) => [
      `queues/${prefix}-jobs/tenants`,
      `queues/${prefix}-jobs/sources`,
      `queues/${prefix}-jobs/schedules`,
      `queues/${prefix}-acks/messages/by-dedup-id?dedup_id=paid&key=paid`,
    ]);
    const replies: Record<string, unknown> = {};
    const reads = paths.map(async (path) => {
      replies[path] = await api.call('GET', path);
    });
    const partial_reads = PREFIXES.map(async (prefix) => {
      // The reason of a waiting send and the state of a receiver are not stored.
      const waiting = await api.call<{ messages: object[] }>('GET', `queues/${prefix}-acks/waiting-sends`);
      replies[`${prefix} waiting sends`] = waiting.messages.map((send) => ({ ...send, reason: null }));
      const push = await api.call<object>('GET', `queues/${prefix}-push/groups/default/push`);
      replies[`${prefix} push`] = { ...push, state: null };
    });
    await Promise.all([...reads, ...partial_reads]);
    if (ids !== undefined) replies['level 4'] = await readLevel4(api, ids);
    const { stores } = await api.call<{ stores: unknown }>('GET', 'cluster/stores');
    // A schedule of each queue named `-due` runs as soon as the fixtures are opened.
    return { listings: await api.everything((queue) => !queue.endsWith('-due')), stores, replies };
  }

  #startNode(index: 0 | 1, flags: string[] = []): Promise<void> {
    const node = this.fixture.cluster.node(index);
    const peer_flags = [`--self=${PEERS[index]}`, `--peer-listen=${node.address}`, '--insecure'];
    if (index > 0) peer_flags.push(`--join=${PEERS[0]}`);
    return node.start([...peer_flags, '--push-allow=127.0.0.1/32', ...flags]).ready();
  }
}
