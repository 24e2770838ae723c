/** Runs the store of a node whose cluster is known. */

import type { Registry } from 'prom-client';
import type { LogFields, Logger, LogMethod } from '../common/diagnostics/logger.js';
import { FEATURE_LEVEL_MIN } from '../common/queue_api/feature_levels.js';
import { assert, errorMessage } from '../errors.js';
import type { Condition } from '../ops/admin.js';
import type { PaxosNode } from '../paxos/node.js';
import { type ClusterMap, isWorthSharing, memberListOf, replicaSetOf } from '../protocol/cluster_map.js';
import { type MemberList, SERVE_IDS } from '../protocol/member_list.js';
import { CATALOG_STORE, findListedStore } from '../protocol/store_list.js';
import type { RpcAddress, RpcClient } from '../rpc/client/client.js';
import type { PartitionCatalog } from '../store/cluster/catalog/local_catalog.js';
import { startStore } from '../store/store.js';
import type { OwnStore } from '../store_client/queues/connection/direct_calls.js';
import { nativeAvailable } from '../wal/open.js';
import type { DataFolder, NodeRecord } from './data_folder.js';
import { mayBootstrap } from './discovery.js';
import { MapExchange } from './map_exchange.js';
import { Members } from './members.js';
import { clusterMetrics } from './metrics.js';
import type { NodeSettings } from './options.js';
import { initialLevelOf } from './store_changes.js';
import { type ClusterView, identityOf, replicaSettings, storeSettings, TOPIC_NAME } from './store_config.js';
import { Stores } from './stores.js';

/** The levels of the store's warnings that describe normal steps of a change of members. */
const EXPECTED_WARNINGS: ReadonlyMap<string, keyof Logger> = new Map([
  ['the store membership differs from the configuration', 'debug'],
  ['joining an existing cluster', 'info'],
]);

/** Options of {@link startNodeStore}. */
export interface NodeStoreOptions {
  readonly settings: NodeSettings;
  readonly folder: DataFolder;
  readonly record: NodeRecord;
  /** The address of the store: the node's peer address, or a Unix socket. */
  readonly own: RpcAddress;
  /** Returns the address at which clients reach this node, once its API listens. */
  readonly api: () => string | undefined;
  readonly rpc: RpcClient;
  /** Ends the wait for the node's own host name to resolve. */
  readonly signal: AbortSignal;
  readonly registry: Registry;
  /** It gets the store's partitions once the log has been read. Undefined in the catalog's store. */
  readonly local_catalog: PartitionCatalog | undefined;
  /** Called with each newer member list. `is_listed` is false once the node has been removed or replaced. */
  readonly onList: (list: MemberList, is_listed: boolean) => void;
  /** Called with each newer cluster map. */
  readonly onMap: (map: ClusterMap) => void;
  /** Called after the master of some Paxos group has changed. */
  readonly onMastershipChange: () => void;
  readonly onFatal: (error: unknown) => void;
}

/** The running store of a node. */
export interface NodeStore {
  readonly direct: OwnStore | undefined;
  catchUp(jump_ms: number): Promise<void>;
  health(): Condition;
  ready(): Condition;
  close(): Promise<void>;
}

/** Resolves once the store has replayed its log. Rejects with PhxError CONFIG or LOG_*. */
export async function startNodeStore(options: NodeStoreOptions): Promise<NodeStore> {
  const { settings, folder, record, own, rpc, signal, registry, onFatal } = options;
  const { logger } = settings;
  const self = record.list.members.find(({ id }) => id === record.id);
  assert(self !== undefined, 'a node must be on its member list');
  if (settings.engine === 'auto' && !nativeAvailable().available) {
    logger.info(
      'using the TypeScript log engine, which is slower, because the native addon is not built for this system',
    );
  }
  const { store_id } = replicaSetOf(record.list);
  /** The newest list that names this node. */
  let list = record.list;
  let saved = record;
  let reconfigure = (): void => undefined;
  let paxos: PaxosNode | undefined;
  const save = (change: Partial<NodeRecord>): Promise<void> => {
    saved = { ...saved, ...change };
    return folder.write(saved);
  };
  const exchange = new MapExchange({
    record,
    self: self.address,
    join: settings.join,
    rpc,
    onMap: (map) => {
      // A node with a full disk must keep running, and the other nodes tell it the map again after a restart.
      if (isWorthSharing(map)) save({ map }).catch((error: unknown) => logger.warn(errorMessage(error)));
      reconfigure();
      options.onMap(map);
    },
    onDownStores: () => reconfigure(),
    onFatal,
  });
  const members = new Members({
    self,
    list,
    site: settings.site,
    api: options.api,
    exchange,
    rpc,
    logger,
    save: (newer) => save({ list: newer }),
    onSites: () => reconfigure(),
    onList: (newer) => {
      const is_listed = newer.members.some(({ id, address }) => id === self.id && address === self.address);
      if (is_listed) list = newer;
      exchange.learnOwnList(newer);
      reconfigure();
      options.onList(newer, is_listed);
    },
    onFatal,
  });
  const stores = new Stores(exchange);
  const closeLists = (): Promise<void> => {
    stores.close();
    exchange.close();
    return members.close();
  };
  const view = (): ClusterView => ({
    list,
    map: exchange.map,
    sites: members.sites,
    avoided_stores: [...exchange.down_stores, ...exchange.full_stores],
    local_catalog: options.local_catalog,
  });
  clusterMetrics(registry, { store_id, site: settings.site }, exchange);
  const store = await startStore({
    identity: identityOf(list, self),
    topic_id: SERVE_IDS.topic_id,
    topic_name: TOPIC_NAME,
    store_id,
    replica: replicaSettings(settings, list, own),
    openSettings: (onChange) => {
      reconfigure = onChange;
      return { read: () => storeSettings(view(), own, settings.history_bytes) };
    },
    methods: { ...members.methods, ...stores.methods },
    status: () => ({ site: settings.site, sites: Object.fromEntries(members.sites) }),
    onRunning: (running) => {
      paxos = running.node;
      running.node.onMastershipChange(options.onMastershipChange);
      members.start(running);
      if (store_id === CATALOG_STORE) stores.start(running);
      if (options.local_catalog === undefined) return;
      const { node, machine } = running;
      options.local_catalog.source = {
        store_id,
        states: () => Array.from({ length: node.groups }, (_, group) => machine.features(group).partitions),
        isCatalogDown: () => exchange.down_stores.includes(CATALOG_STORE),
      };
    },
    registry,
    memory_bytes: settings.memory_bytes,
    logger: storeLogger(logger, () => list.members.length === 1),
    listen_port: settings.peer_listen?.port,
    signal,
    has_fixed_lease: true,
    joins_only: !mayBootstrap(record),
    initial_level_max: initialLevelOf(exchange.map, store_id),
    onFatal,
  }).catch(async (error: unknown) => {
    await closeLists();
    throw error;
  });
  return {
    direct: store.direct,
    catchUp: (jump_ms) => store.catchUp(jump_ms),
    health: () => store.health(),
    ready: () => {
      const ready = store.ready();
      if (!ready.ok && !paxos?.votes && members.restore_mismatch !== null)
        return { ok: false, reason: members.restore_mismatch };
      if (!ready.ok || paxos === undefined) return ready;
      if (!paxos.votes) return { ok: false, reason: 'this node is catching up, and does not vote yet' };
      const is_raised = paxos.upgrade.levels.every((level) => level >= FEATURE_LEVEL_MIN);
      const reason = is_raised ? whyNotInCluster(exchange.map, store_id) : BELOW_LEVEL_MIN;
      return reason === null ? ready : { ok: false, reason };
    },
    close: async () => {
      await closeLists();
      await store.close();
    },
  };
}

const BELOW_LEVEL_MIN =
  `the cluster has not reached feature level ${FEATURE_LEVEL_MIN} yet: if other nodes run release 0.8.0, ` +
  'run "phxqueue cluster upgrade"';

/** Returns why the node of a store that works cannot serve the cluster's queues yet, or null if it can. */
function whyNotInCluster(map: ClusterMap, store_id: number): string | null {
  if (memberListOf(map, CATALOG_STORE) === undefined) {
    return `this node has not reached store ${CATALOG_STORE} yet: --join must name one of that store's nodes`;
  }
  const is_active = findListedStore(map.store_list, store_id)?.state === 'active';
  return is_active ? null : `waiting for store ${CATALOG_STORE} to activate store ${store_id}`;
}

/** Lowers routine lines to the debug level. On a single node, that includes all lines about elections and the log. */
export function storeLogger(logger: Logger, isSingle: () => boolean): Logger {
  const isRoutine = (message: string): boolean =>
    message !== 'audit' && (isSingle() || message.startsWith('changed members'));
  const method =
    (levelOf: (message: string) => keyof Logger): LogMethod =>
    (first: LogFields | string, message: string = ''): void => {
      if (typeof first === 'string') logger[levelOf(first)](first);
      else logger[levelOf(message)](first, message);
    };
  return {
    debug: method(() => 'debug'),
    info: method((message) => (isRoutine(message) ? 'debug' : 'info')),
    warn: method((message) => EXPECTED_WARNINGS.get(message) ?? 'warn'),
    error: method(() => 'error'),
  };
}
