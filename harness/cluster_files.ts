/** Configuration of a deployment on this machine, as files. */
import { mkdir, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';

export const HOST = '127.0.0.1';
const TOPIC = 'test';
const TOPIC_ID = 1000;
/** Queues, if an option does not say how many. */
export const TOPIC_QUEUES = 10;
const STORE_CONFIG = 'storeconfig.conf';
const CONSUMER_CONFIG = 'consumerconfig.conf';
const CONSUMER_SCALE = 1_000;

/** One store of the topic. */
export interface StoreShape {
  readonly replicas: number;
  /** Its share of the items, relative to the other stores. */
  readonly scale: number;
  readonly pub_ids: readonly number[];
}

export interface LocalClusterOptions {
  /** Gets etc/, data/ and log/; must exist. */
  readonly folder: string;
  readonly stores?: number;
  /** Several stores: the first one has the first of the replicas, and so on. By default all are one store, of pub 1. */
  readonly shapes?: readonly StoreShape[];
  /** So many of the stores are in the configuration to begin with; all of them if not given. */
  readonly configured_stores?: number;
  readonly consumers?: number;
  /** Lock servers; none if not given. */
  readonly locks?: number;
  readonly schedulers?: number;
  readonly queues?: number;
  /** Paxos groups. */
  readonly groups?: number;
  /** Of the masters' leases; the default of the configuration if not given. */
  readonly lease_ms?: number;
  readonly engine?: 'auto' | 'native' | 'portable';
  /** Consumer groups; by default one. */
  readonly consumer_groups?: readonly number[];
  /** Whether consumers serve a queue only while they hold its lock; needs lock servers. */
  readonly queue_locks?: boolean;
  /** Whether weights of consumers follow the scheduler; needs schedulers. */
  readonly dynamic_weights?: boolean;
  /** Handler modules of the consumers by handle_id; by default those of the samples. */
  readonly handlers?: Readonly<Record<number, string>>;
  /** The same for single consumers, by their numbers. */
  readonly handlers_of?: Readonly<Record<number, Readonly<Record<number, string>>>>;
  /** Rate limits of the topic. */
  readonly freq_infos?: readonly Readonly<Record<string, number>>[];
  /** Further keys of the topic. */
  readonly topic?: Readonly<Record<string, number | string | readonly number[]>>;
  /** Further keys of the only queue info. */
  readonly queue_info?: Readonly<Record<string, number>>;
  /** Where each store is. */
  readonly sites?: readonly string[];
  /** Workers of each consumer. */
  readonly nproc?: number;
  /** Further options of Node.js for stores and lock servers. */
  readonly node_args?: readonly string[];
  /** Receives each line that a consumer prints. */
  readonly onConsumerLine?: (line: string, consumer: number) => void;
}

/** Where a store or a lock server listens. */
export interface StorePlace {
  readonly port: number;
  readonly paxos_port: number;
  readonly admin_port: number;
}

export interface ConsumerPlace {
  readonly port: number;
  readonly admin_port: number;
}

/** Where everything listens. */
export interface Places {
  readonly stores: readonly StorePlace[];
  readonly consumers: readonly ConsumerPlace[];
  readonly locks: readonly StorePlace[];
  readonly schedulers: readonly ConsumerPlace[];
}

/** Writes all files of a deployment into `etc/` of its folder. */
export async function writeConfiguration(options: LocalClusterOptions, places: Places): Promise<void> {
  const { folder } = options;
  const { stores, consumers, locks, schedulers } = places;
  await Promise.all(['etc', 'data', 'log'].map((name) => mkdir(join(folder, name), { recursive: true })));
  const write = (name: string, text: string): Promise<void> => writeFile(join(folder, 'etc', name), text);
  const json = (name: string, value: unknown): Promise<void> => write(name, `${JSON.stringify(value, null, 2)}\n`);
  // Absolute, so that programs with other working directories can read them too.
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
    ...schedulers.map((place, index) => write(`scheduler_server.${index}.conf`, schedulerServerConf(place, index))),
    json('lockconfig.conf', { locks: locks.length === 0 ? [] : [{ lock_id: 1, addrs: locks.map(addressOf) }] }),
    ...locks.map((place, index) => write(`lock_server.${index}.conf`, lockServerConf(options, place, index))),
    ...stores.map((place, index) => write(`store_server.${index}.conf`, storeServerConf(options, place, index))),
    ...consumers.map((place, index) =>
      json(`consumer_server.${index}.conf`, consumerServerConf(options, place, index)),
    ),
  ]);
}

/** Writes which stores there are, by the addresses of their replicas. */
export function writeStores(options: LocalClusterOptions, places: readonly StorePlace[]): Promise<void> {
  return writeFile(join(options.folder, 'etc', STORE_CONFIG), storeConfig(options, places));
}

/** Writes which consumers there are, and what they weigh. */
export function writeConsumers(
  folder: string,
  places: readonly ConsumerPlace[],
  scales: readonly number[],
): Promise<void> {
  return writeFile(join(folder, 'etc', CONSUMER_CONFIG), consumerConfig(places, scales));
}

export function addressOf({ port, paxos_port }: StorePlace): { ip: string; port: number; paxos_port: number } {
  return { ip: HOST, port, paxos_port };
}

function consumerConfig(places: readonly ConsumerPlace[], scales: readonly number[]): string {
  const consumers = places.map(({ port }, index) => ({ addr: { ip: HOST, port }, scale: scales[index] ?? 0 }));
  return `${JSON.stringify({ consumers }, null, 2)}\n`;
}

type Shapes = Pick<LocalClusterOptions, 'sites' | 'shapes'>;

/** The stores of which there are any replicas, each with the number of its first one. */
export function shapesOf({ shapes }: Shapes, replicas: number): (StoreShape & { readonly first: number })[] {
  let first = 0;
  const placed = (shapes ?? [{ replicas, scale: 100, pub_ids: [1] }]).map((shape) => {
    first += shape.replicas;
    return { ...shape, first: first - shape.replicas };
  });
  return placed.filter((shape) => shape.first < replicas);
}

function storeConfig(options: Shapes, places: readonly StorePlace[]): string {
  const addrs = places.map((place, index) => ({ ...addressOf(place), site: options.sites?.[index] ?? '' }));
  const stores = shapesOf(options, places.length).map(({ first, replicas, scale, pub_ids }, index) => {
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

function storeServerConf(options: LocalClusterOptions, place: StorePlace, index: number): string {
  return replicaConf(options, place, { service: 'store', index, groups: 'NGroup' });
}

function lockServerConf(options: LocalClusterOptions, place: StorePlace, index: number): string {
  return replicaConf(options, place, { service: 'lock', index, groups: 'NrGroup' });
}

function replicaConf(
  options: LocalClusterOptions,
  place: StorePlace,
  { service, index, groups }: { readonly service: 'store' | 'lock'; readonly index: number; readonly groups: string },
): string {
  return `[Server]
BindIP = ${HOST}
Port = ${place.port}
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
PaxosPort = ${place.paxos_port}
${groups} = ${options.groups ?? 1}
Engine = ${options.engine ?? 'auto'}

[Admin]
IP = ${HOST}
Port = ${place.admin_port}
`;
}

function schedulerConfig(places: readonly ConsumerPlace[]): unknown {
  return places.length === 0 ? {} : { scheduler: { addrs: places.map(({ port }) => ({ ip: HOST, port })) } };
}

function schedulerServerConf(place: ConsumerPlace, index: number): string {
  return `[Server]
BindIP = ${HOST}
Port = ${place.port}
PackageName = phxqueue_phxrpc.scheduler

[Log]
LogDir = log/scheduler.${index}
LogLevel = 0

[Scheduler]
Topic = ${TOPIC}
PhxQueueGlobalConfigPath = etc/globalconfig.conf

[Admin]
IP = ${HOST}
Port = ${place.admin_port}
`;
}

function consumerServerConf(options: LocalClusterOptions, place: ConsumerPlace, index: number): unknown {
  const handlers = Object.entries({ ...options.handlers, ...options.handlers_of?.[index] });
  return {
    consumer: {
      ip: HOST,
      port: place.port,
      topic: TOPIC,
      nproc: options.nproc ?? 2,
      handlers: handlers.map(([handle_id, module]) => ({ handle_id, module })),
      phxqueue_global_config_path: 'etc/globalconfig.conf',
    },
    log: { path: `log/consumer.${index}`, level: 0 },
    admin: { ip: HOST, port: place.admin_port },
  };
}
