/** Writes the configuration files of a local cluster. */
import { mkdir, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';

/** The address on which every server of a local cluster listens. */
export const HOST = '127.0.0.1';
const TOPIC = 'test';
const TOPIC_ID = 1000;
/** The default number of queues in the topic. */
export const TOPIC_QUEUES = 10;
const STORE_CONFIG = 'storeconfig.conf';
const CONSUMER_CONFIG = 'consumerconfig.conf';
const CONSUMER_SCALE = 1_000;

/** The configuration of one store, which is a set of replicas. */
export interface StoreLayout {
  readonly replicas: number;
  /** The store's share of the items, relative to the other stores. */
  readonly scale: number;
  readonly pub_ids: readonly number[];
}

/** Describes a local cluster. */
export interface LocalClusterOptions {
  /** An existing folder that receives etc/, data/ and log/. */
  readonly folder: string;
  /** The number of store processes (replicas). The default is 3. */
  readonly stores?: number;
  /** Splits the store processes, in order, into several stores. By default they form one store that serves pub 1. */
  readonly shapes?: readonly StoreLayout[];
  /** How many of the store processes the initial configuration lists. The default is all. */
  readonly configured_stores?: number;
  readonly consumers?: number;
  /** The number of lock servers. The default is 0. */
  readonly locks?: number;
  readonly schedulers?: number;
  readonly queues?: number;
  /** The number of Paxos groups. */
  readonly groups?: number;
  /** The master lease of stores and lock servers. If omitted, the servers use their default. */
  readonly lease_ms?: number;
  readonly engine?: 'auto' | 'native' | 'portable';
  /** The ids of the consumer groups. The default is `[1]`. */
  readonly consumer_groups?: readonly number[];
  /** Whether consumers serve a queue only while they hold its lock; needs lock servers. */
  readonly queue_locks?: boolean;
  /** Whether the scheduler sets the consumers' weights; needs schedulers. */
  readonly dynamic_weights?: boolean;
  /** The consumers' handler modules, by handle_id. By default consumers use the built-in handlers of consumer_main. */
  readonly handlers?: Readonly<Record<number, string>>;
  /** Overrides `handlers` for individual consumers, by consumer index. */
  readonly handlers_of?: Readonly<Record<number, Readonly<Record<number, string>>>>;
  /** Rate limits of the topic. */
  readonly freq_infos?: readonly Readonly<Record<string, number>>[];
  /** Additional configuration keys of the topic. */
  readonly topic?: Readonly<Record<string, number | string | readonly number[]>>;
  /** Additional configuration keys of the topic's only `queue_infos` entry. */
  readonly queue_info?: Readonly<Record<string, number>>;
  /** The site name of each store process. */
  readonly sites?: readonly string[];
  /** The number of workers of each consumer. */
  readonly nproc?: number;
  /** Additional Node.js options for stores and lock servers. */
  readonly node_args?: readonly string[];
  /** Receives each line that a consumer prints. */
  readonly onConsumerLine?: (line: string, consumer: number) => void;
}

/** The ports of a store or a lock server. */
export interface ReplicaPorts {
  readonly port: number;
  readonly paxos_port: number;
  readonly admin_port: number;
}

/** The ports of a consumer or a scheduler. */
export interface ServerPorts {
  readonly port: number;
  readonly admin_port: number;
}

/** The ports of all servers of a cluster. */
export interface ClusterPorts {
  readonly stores: readonly ReplicaPorts[];
  readonly consumers: readonly ServerPorts[];
  readonly locks: readonly ReplicaPorts[];
  readonly schedulers: readonly ServerPorts[];
}

/** Writes all files of a deployment into `etc/` of its folder. */
export async function writeConfiguration(options: LocalClusterOptions, ports: ClusterPorts): Promise<void> {
  const { folder } = options;
  const { stores, consumers, locks, schedulers } = ports;
  await Promise.all(['etc', 'data', 'log'].map((name) => mkdir(join(folder, name), { recursive: true })));
  const write = (name: string, text: string): Promise<void> => writeFile(join(folder, 'etc', name), text);
  const json = (name: string, value: unknown): Promise<void> => write(name, `${JSON.stringify(value, null, 2)}\n`);
  // The paths are absolute, so that programs with another working directory can use the files too.
  const files = ['topic', 'consumer', 'store', 'scheduler', 'lock'].map((name) => [
    `${name}_config_path`,
    join(resolve(folder), 'etc', `${name}config.conf`),
  ]);
  const paths = Object.fromEntries(files);
  await Promise.all([
    json('globalconfig.conf', { topic_infos: [{ topic_id: TOPIC_ID, topic_name: TOPIC, ...paths }] }),
    json('topicconfig.conf', topicConfig(options)),
    writeStores(options, stores.slice(0, options.configured_stores ?? stores.length)),
    writeConsumers(
      folder,
      consumers,
      consumers.map(() => CONSUMER_SCALE),
    ),
    json('schedulerconfig.conf', schedulerConfig(schedulers)),
    ...schedulers.map((server, index) => write(`scheduler_server.${index}.conf`, schedulerServerConf(server, index))),
    json('lockconfig.conf', { locks: locks.length === 0 ? [] : [{ lock_id: 1, addrs: locks.map(addressOf) }] }),
    ...locks.map((server, index) => write(`lock_server.${index}.conf`, replicaConf(options, server, 'lock', index))),
    ...stores.map((server, index) => write(`store_server.${index}.conf`, replicaConf(options, server, 'store', index))),
    ...consumers.map((server, index) =>
      json(`consumer_server.${index}.conf`, consumerServerConf(options, server, index)),
    ),
  ]);
}

/** Writes the store configuration, which lists the replica addresses of each store. */
export function writeStores(options: LocalClusterOptions, ports: readonly ReplicaPorts[]): Promise<void> {
  return writeFile(join(options.folder, 'etc', STORE_CONFIG), storeConfig(options, ports));
}

/** Writes the consumer configuration, which lists the consumers and their weights. */
export function writeConsumers(
  folder: string,
  ports: readonly ServerPorts[],
  scales: readonly number[],
): Promise<void> {
  return writeFile(join(folder, 'etc', CONSUMER_CONFIG), consumerConfig(ports, scales));
}

/** Returns the address of a replica in the format of the configuration files. */
export function addressOf({ port, paxos_port }: ReplicaPorts): { ip: string; port: number; paxos_port: number } {
  return { ip: HOST, port, paxos_port };
}

function consumerConfig(ports: readonly ServerPorts[], scales: readonly number[]): string {
  const consumers = ports.map(({ port }, index) => ({ addr: { ip: HOST, port }, scale: scales[index] ?? 0 }));
  return `${JSON.stringify({ consumers }, null, 2)}\n`;
}

type LayoutOptions = Pick<LocalClusterOptions, 'sites' | 'shapes'>;

/** Returns each store that has a replica among the first `replicas` processes, with the index of its first replica. */
export function layoutsOf({ shapes }: LayoutOptions, replicas: number): (StoreLayout & { readonly first: number })[] {
  let first = 0;
  const layouts = (shapes ?? [{ replicas, scale: 100, pub_ids: [1] }]).map((shape) => {
    first += shape.replicas;
    return { ...shape, first: first - shape.replicas };
  });
  return layouts.filter((shape) => shape.first < replicas);
}

function storeConfig(options: LayoutOptions, ports: readonly ReplicaPorts[]): string {
  const addrs = ports.map((server, index) => ({
    ...addressOf(server),
    site: options.sites?.[index] ?? '',
  }));
  const stores = layoutsOf(options, ports.length).map(({ first, replicas, scale, pub_ids }, index) => {
    return { store_id: index + 1, addrs: addrs.slice(first, first + replicas), scale, pub_ids };
  });
  return `${JSON.stringify({ stores }, null, 2)}\n`;
}

function topicConfig({
  queues = TOPIC_QUEUES,
  lease_ms,
  topic,
  queue_info,
  shapes,
  consumer_groups = [1],
  freq_infos = [],
  queue_locks = false,
  dynamic_weights = false,
}: LocalClusterOptions): unknown {
  const lease = lease_ms === undefined ? {} : { store_paxos_master_lease: lease_ms, lock_paxos_master_lease: lease_ms };
  const pub_ids = new Set([1, ...(shapes ?? []).flatMap((shape) => shape.pub_ids)]);
  return {
    topic: { topic_id: TOPIC_ID, handle_ids: [1, 2], ...lease, ...topic },
    queue_infos: [{ queue_info_id: 1, ranges: [`0-${queues - 1}`], sleep_us_on_get_no_item: 20_000, ...queue_info }],
    pubs: [...pub_ids].map((pub_id) => ({ pub_id, consumer_group_ids: consumer_groups, queue_info_ids: [1] })),
    freq_infos,
    consumer_groups: consumer_groups.map((group) => {
      return {
        consumer_group_id: group,
        use_dynamic_scale: dynamic_weights ? 1 : 0,
        skip_lock: queue_locks ? 0 : 1,
      };
    }),
  };
}

function replicaConf(
  options: LocalClusterOptions,
  server: ReplicaPorts,
  service: 'store' | 'lock',
  index: number,
): string {
  return `[Server]
BindIP = ${HOST}
Port = ${server.port}
PackageName = phxqueue_phxrpc.${service}

[ServerTimeout]
SocketTimeoutMS = 120000

[Log]
LogDir = log/${service}.${index}
LogLevel = 0

[${service === 'store' ? 'Store' : 'Lock'}]
Topic = ${TOPIC}
DataDirPath = data/${service}.${index}
PhxQueueGlobalConfigPath = etc/globalconfig.conf
PaxosPort = ${server.paxos_port}
${service === 'store' ? 'NGroup' : 'NrGroup'} = ${options.groups ?? 1}
Engine = ${options.engine ?? 'auto'}

[Admin]
IP = ${HOST}
Port = ${server.admin_port}
`;
}

function schedulerConfig(ports: readonly ServerPorts[]): unknown {
  return ports.length === 0 ? {} : { scheduler: { addrs: ports.map(({ port }) => ({ ip: HOST, port })) } };
}

function schedulerServerConf(server: ServerPorts, index: number): string {
  return `[Server]
BindIP = ${HOST}
Port = ${server.port}
PackageName = phxqueue_phxrpc.scheduler

[Log]
LogDir = log/scheduler.${index}
LogLevel = 0

[Scheduler]
Topic = ${TOPIC}
PhxQueueGlobalConfigPath = etc/globalconfig.conf

[Admin]
IP = ${HOST}
Port = ${server.admin_port}
`;
}

function consumerServerConf(options: LocalClusterOptions, server: ServerPorts, index: number): unknown {
  const handlers = Object.entries({ ...options.handlers, ...options.handlers_of?.[index] });
  return {
    consumer: {
      ip: HOST,
      port: server.port,
      topic: TOPIC,
      nproc: options.nproc ?? 2,
      handlers: handlers.map(([handle_id, module]) => ({ handle_id, module })),
      phxqueue_global_config_path: 'etc/globalconfig.conf',
    },
    log: { path: `log/consumer.${index}`, level: 0 },
    admin: { ip: HOST, port: server.admin_port },
  };
}
