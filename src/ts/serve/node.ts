/**
 * This folder implements `phxqueue serve`. A node is a store that needs no configuration files, together with a gateway
 * on the same thread. This file starts and stops the two.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { Registry } from 'prom-client';
import { Credentials } from '../common/net/credentials.js';
import { PROCESS_ENVIRONMENT } from '../common/time/environment.js';
import { PhxError } from '../errors.js';
import type { EmbeddedGateway } from '../gateway/process/embedded.js';
import type { Condition } from '../ops/admin.js';
import { type ClusterMap, replicaSetOf } from '../protocol/cluster_map.js';
import type { MemberList } from '../protocol/member_list.js';
import { CATALOG_STORE } from '../protocol/store_list.js';
import { type RpcAddress, RpcClient } from '../rpc/client/client.js';
import { PartitionCatalog } from '../store/cluster/catalog/local_catalog.js';
import { MEMORY_BYTES_MIN, machineMemoryBytes } from '../store/host/memory/limits.js';
import { topologyOfMap, topologyOfNodes } from '../store_client/operator/cluster_map.js';
import { rpcAddressOf } from '../store_client/operator/member_list.js';
import type { Topology } from '../store_client/queues/connection/connection.js';
import { Reachability } from '../store_client/queues/connection/reachability.js';
import { DataFolder, mapOfRecord, type NodeRecord } from './data_folder.js';
import { confirmCluster, findCluster, ownAddress, whyStoreEnded } from './discovery.js';
import { apiAddressOf, NodeDirectory } from './node_directory.js';
import type { NodeStore, startNodeStore } from './node_store.js';
import { checkPorts, type NodeOptions, type NodeSettings, settingsOf } from './options.js';
import { readOrFetchRecord } from './record_repair.js';

/** How long a peer may take to answer an echo, including a new connection. */
const ECHO_TIMEOUT_MS = 2_000;
const READY_POLL_MS = 20;
/** How long a removed node keeps running, so that a client that removes it through its own API sees the result. */
const REMOVED_LINGER_MS = 2_000;

/**
 * Starts a node, and resolves once its API port is open. Rejects with PhxError CONFIG. Later failures, such as a
 * damaged log, reject `stopped` and `whenReady`.
 */
export async function startNode(options: NodeOptions): Promise<ServeNode> {
  const settings = settingsOf(options);
  // Invalid files must not leave a data folder behind.
  if (settings.tls !== undefined) Credentials.mutual(settings.tls, settings.logger);
  if ((settings.memory_bytes ?? machineMemoryBytes()) < MEMORY_BYTES_MIN) {
    settings.logger.warn('the node has less than 512 MiB of memory, which large requests can exceed');
  }
  const node = new ServeNode(settings, await DataFolder.open(settings.data));
  await node.start();
  return node;
}

/** A running node. Create it with {@link startNode}. */
export class ServeNode {
  /** Resolves when the node has stopped after `close` or its removal from the cluster. Rejects if it has failed. */
  readonly stopped: Promise<void>;
  readonly #settings: NodeSettings;
  readonly #folder: DataFolder;
  readonly #registry: Registry;
  readonly #rpc: RpcClient;
  readonly #stopping = new AbortController();
  #gateway: Promise<EmbeddedGateway> | null = null;
  #starting_store: Promise<void> | null = null;
  #store: NodeStore | null = null;
  #api: EmbeddedGateway | null = null;
  /** The stores to which the gateway forwards requests. */
  #topology: Topology = topologyOfNodes([]);
  #reachability: Reachability | undefined;
  #local_catalog: PartitionCatalog | undefined;
  /** Why the node is not ready, unless the store knows that. */
  #reason: string | null = 'the node is starting';
  #has_left = false;
  #failure: { readonly error: unknown } | null = null;

  constructor(settings: NodeSettings, folder: DataFolder) {
    this.#settings = settings;
    this.#folder = folder;
    this.#rpc = new RpcClient({ tls: settings.tls });
    this.#registry = settings.registry ?? new Registry();
    const stopping = new Promise((resolve) => this.#stopping.signal.addEventListener('abort', resolve));
    this.stopped = stopping.then(() => this.#stop());
    // A caller may await only `whenReady` or `close`, which report the same failure.
    this.stopped.catch(() => undefined);
  }

  /** Called once, by {@link startNode}. */
  async start(): Promise<void> {
    const settings = this.#settings;
    try {
      const record = await readOrFetchRecord(this.#folder, settings, this.#rpc);
      if (settings.test_clock && record !== null)
        throw new PhxError('CONFIG', '--test-clock could expire stored messages: give it an empty data folder');
      const self = ownAddress(settings, record);
      checkPorts(settings, self);
      const own = self === null ? { ip: await this.#folder.socketPath(), port: 0 } : rpcAddressOf(self);
      this.#reachability = new Reachability({
        own,
        stores: () => this.#topology.stores,
        // A node that reads its log has not asked its peers yet, and can still forward requests to them.
        isReady: () => this.#store?.ready().ok ?? true,
        echo: (peer) => this.#rpc.call(peer, 'store', 'PHXEcho', new Uint8Array(), { timeout_ms: ECHO_TIMEOUT_MS }),
        environment: PROCESS_ENVIRONMENT,
        logger: settings.logger,
      });
      const topology = record?.map === undefined ? topologyOfNodes([own]) : topologyOfMap(record.map, own);
      this.#topology = { reachability: this.#reachability, ...topology };
      const directory = new NodeDirectory(this.#rpc, () => this.#topology, own);
      const api_settings = {
        otherNodes: () => directory.others(),
        own_replica: self === null ? undefined : own,
        keys: settings.keys,
        tls: settings.api_tls,
        peer_tls: settings.tls,
        limits: settings.limits,
        push: {
          allow: settings.push_allow,
          own_ports: settings.peer_listen === null ? [] : [settings.peer_listen.port],
        },
        ...settings.listen,
      };
      // The commands that start no node do not load this code.
      const [{ startEmbeddedGateway }, { startNodeStore }] = await Promise.all([
        import('../gateway/process/embedded.js'),
        import('./node_store.js'),
      ]);
      this.#gateway = startEmbeddedGateway(api_settings, {
        logger: settings.logger,
        registry: this.#registry,
        topology: () => this.#topology,
        ownStore: () => this.#store?.direct,
        catchUp: settings.test_clock ? async (jump_ms) => this.#store?.catchUp(jump_ms) : undefined,
        health: () => this.#store?.health() ?? { ok: true, reason: '' },
        ready: () => this.ready(),
      });
      this.#starting_store = this.#startStore(startNodeStore, record, own).catch((error: unknown) => this.#fail(error));
      this.#api = await this.#gateway;
    } catch (error) {
      this.#fail(error);
    }
    if (this.#failure !== null) await this.stopped;
  }

  /** The base URL of the HTTP API. */
  get url(): string {
    return this.#api?.url ?? '';
  }

  /** Whether this node turns API keys on. */
  get requires_keys(): boolean {
    return this.#settings.keys.required === true;
  }

  /** The condition behind `/readyz`. */
  ready(): Condition {
    return this.#reason === null && this.#store !== null
      ? this.#store.ready()
      : { ok: false, reason: this.#reason ?? '' };
  }

  /** Resolves once the node is ready. Rejects with the node's failure, or with PhxError CLOSED if it stops first. */
  async whenReady(): Promise<void> {
    while (!this.#stopping.signal.aborted) {
      if (this.ready().ok && this.#api?.areKeysEstablished()) return;
      await delay(READY_POLL_MS);
    }
    await this.stopped;
    throw new PhxError('CLOSED', 'the node stopped before it was ready');
  }

  /** Stops gracefully: the gateway finishes its requests, and then the store transfers its leadership. */
  close(): Promise<void> {
    this.#stopping.abort();
    return this.stopped;
  }

  async #startStore(start: typeof startNodeStore, known: NodeRecord | null, own: RpcAddress): Promise<void> {
    const [settings, folder, rpc] = [this.#settings, this.#folder, this.#rpc];
    const { signal } = this.#stopping;
    const onWaiting = (reason: string, is_mistake: boolean): void => {
      if (reason !== this.#reason) settings.logger[is_mistake ? 'error' : 'info'](reason);
      this.#reason = reason;
    };
    const discovery = { settings, rpc, signal, onWaiting };
    const record = known === null ? await findCluster(discovery) : await confirmCluster(discovery, known);
    // A start that fails because the API port is taken must not leave a new cluster in the folder.
    if (known === null) await this.#gateway;
    if (signal.aborted) return;
    if (JSON.stringify(record) !== JSON.stringify(known)) await folder.write(record);
    if (replicaSetOf(record.list).store_id !== CATALOG_STORE)
      this.#local_catalog = new PartitionCatalog(PROCESS_ENVIRONMENT);
    this.#forwardTo(mapOfRecord(record), own);
    this.#reason = 'the log is being read';
    const peer_address = ownAddress(settings, record) ?? '';
    this.#store = await start({
      settings,
      folder,
      record,
      own,
      api: () => (this.#api ? apiAddressOf(settings.listen.host, this.#api.port, peer_address) : undefined),
      rpc,
      signal,
      registry: this.#registry,
      local_catalog: this.#local_catalog,
      onList: (list, is_listed) => this.#onList(list, is_listed),
      onMap: (map) => {
        this.#forwardTo(map, own);
        const ending = whyStoreEnded(map, record.list);
        if (ending !== null) this.#leave(`${ending}, so this node stops; its data is no longer used`);
      },
      onMastershipChange: () => this.#reachability?.wake(),
      onFatal: (error) => this.#fail(error),
    });
    this.#reachability?.wake();
    if (!this.#has_left) this.#reason = null;
  }

  #onList(list: MemberList, is_listed: boolean): void {
    const { logger } = this.#settings;
    const members = list.members.map(({ address, state }) => (state === 'member' ? address : `${address}(${state})`));
    logger.info({ members }, 'the members have changed');
    if (!is_listed) this.#leave('this node was removed or replaced, and stops; its data is no longer needed');
  }

  #leave(message: string): void {
    if (this.#has_left) return;
    this.#has_left = true;
    this.#reason = 'this node is no longer a member of the cluster';
    this.#settings.logger.warn({ data: this.#folder.path }, message);
    setTimeout(() => this.#stopping.abort(), REMOVED_LINGER_MS).unref();
  }

  #forwardTo(map: ClusterMap, own: RpcAddress): void {
    const topology = { local_catalog: this.#local_catalog, ...topologyOfMap(map, own) };
    const idsOf = ({ stores }: Topology): string => stores.map(({ store_id }) => store_id).join();
    const stores = idsOf(topology);
    if (stores !== idsOf(this.#topology)) this.#settings.logger.info({ stores }, 'the active stores have changed');
    this.#topology = { reachability: this.#reachability, ...topology };
  }

  #fail(error: unknown): void {
    // Stopping interrupts the search for the cluster, which is not a failure.
    if (!(error instanceof Error && error.name === 'AbortError')) this.#failure ??= { error };
    this.#stopping.abort();
  }

  async #stop(): Promise<void> {
    const steps = [
      async () => (await this.#gateway)?.close(),
      () => this.#starting_store,
      () => this.#store?.close(),
      () => this.#rpc.close(),
      () => this.#folder.close(),
    ];
    this.#reason = 'the node is stopping';
    this.#reachability?.close();
    for (const step of steps) await step()?.catch((error: unknown) => this.#fail(error));
    if (this.#failure !== null) throw this.#failure.error;
  }
}
