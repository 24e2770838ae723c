/** Runs the store of a node whose cluster is known. */
import type { Registry } from 'prom-client';
import type { LogFields, Logger, LogMethod } from '../common/logger.js';
import { assert } from '../errors.js';
import type { Condition } from '../ops/admin.js';
import type { PaxosNode } from '../paxos/node.js';
import { type MemberList, SERVE_IDS } from '../protocol/member_list.js';
import type { RpcAddress, RpcClient } from '../rpc/client/client.js';
import { NAMED_QUEUES_LEVEL } from '../store/named/leases/command.js';
import { type Embedding, startStore } from '../store/store.js';
import { nativeAvailable } from '../wal/open.js';
import type { DataFolder, NodeRecord } from './data_folder.js';
import { Members } from './members.js';
import type { NodeSettings } from './options.js';
import { identityOf, ListedConfig, storeConf } from './store_config.js';

/** The store's warnings that describe normal steps of a change of members. */
const EXPECTED_WARNINGS = ['the store membership differs from the configuration', 'joining an existing cluster'];

/** Options of {@link startNodeStore}. */
export interface NodeStoreOptions {
  readonly settings: NodeSettings;
  readonly folder: DataFolder;
  readonly record: NodeRecord;
  /** The address of the store: the node's peer address, or a Unix socket. */
  readonly own: RpcAddress;
  readonly rpc: RpcClient;
  /** Ends the wait for the node's own host name to resolve. */
  readonly signal: AbortSignal;
  readonly registry: Registry;
  /** Called with each newer member list. `is_listed` is false once the node has been removed or replaced. */
  readonly onList: (list: MemberList, is_listed: boolean) => void;
  readonly onFatal: (error: unknown) => void;
}

/** The running store of a node. */
export interface NodeStore {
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
      'using the portable log engine, which is slower, because the native addon is not built for this system',
    );
  }
  /** The newest list that names this node. */
  let list = record.list;
  let reconfigure = (): void => undefined;
  let paxos: PaxosNode | undefined;
  const onList = (newer: MemberList): void => {
    const is_listed = newer.members.some(({ id, address }) => id === self.id && address === self.address);
    if (is_listed) {
      list = newer;
      reconfigure();
    }
    options.onList(newer, is_listed);
  };
  const members = new Members({ self, list, folder, rpc, logger, onList, onFatal });
  const embedding: Embedding = {
    identity: identityOf(list, self),
    store_id: SERVE_IDS.store_id,
    openSource: (onChange) => {
      reconfigure = onChange;
      return new ListedConfig(() => list, own);
    },
    methods: members.methods,
    onRunning: (running) => {
      paxos = running.node;
      members.start(running);
    },
  };
  const store = await startStore(storeConf(settings, list, own), {
    embedding,
    registry,
    memory_bytes: settings.memory_bytes,
    logger: storeLogger(logger, () => list.members.length === 1),
    listen_port: settings.peer_listen?.port,
    signal,
    joins_only: list.version > 0,
    onFatal,
  }).catch(async (error: unknown) => {
    await members.close();
    throw error;
  });
  return {
    health: () => store.health(),
    ready: () => {
      const ready = store.ready();
      if (!ready.ok || paxos === undefined) return ready;
      if (!paxos.votes) return { ok: false, reason: 'this node is catching up, and does not vote yet' };
      const has_queues = paxos.upgrade.levels.every((level) => level >= NAMED_QUEUES_LEVEL);
      return has_queues ? ready : { ok: false, reason: 'the new cluster is being initialized' };
    },
    close: async () => {
      await members.close();
      await store.close();
    },
  };
}

/** Lowers routine lines to the debug level. On a single node, that includes all lines about elections and the log. */
function storeLogger(logger: Logger, isSingle: () => boolean): Logger {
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
    warn: method((message) => (EXPECTED_WARNINGS.includes(message) ? 'debug' : 'warn')),
    error: method(() => 'error'),
  };
}
