/** Finds a server in the configuration by its own address. */

import { canonicalHost, formatAddress } from '../../common/net/address.js';
import { type ConfigLocation, configError } from '../report.js';
import type { ConsumerConfig, LockConfig, StoreConfig } from '../schema.js';
import type { TopicFiles } from '../topic.js';
import type { FolderOwner } from './existing_data.js';

/** A server's address, with its ports for clients and for the other replicas. */
interface OwnAddress {
  readonly ip: string;
  readonly port: number;
  readonly paxos_port: number;
}

type Endpoint = Pick<OwnAddress, 'ip' | 'port'>;

/** The replicas of one store or one lock service. */
interface ReplicaSet {
  readonly addrs: readonly OwnAddress[];
}

/** The store that a replica belongs to, and the replica's index in its address list. */
export interface OwnStore {
  readonly store: StoreConfig;
  readonly index: number;
}

/** The lock service that a replica belongs to, and the replica's index in its address list. */
export interface OwnLock {
  readonly lock: LockConfig;
  readonly index: number;
}

/** The store that has a replica at `ip`:`port`, null if there is none. */
export function findStore(files: TopicFiles, ip: string, port: number): OwnStore | null {
  const found = find(files.stores, ip, port);
  return found === null ? null : { store: found.set, index: found.index };
}

/**
 * Finds the store of the replica whose server file is `conf_path`. Throws PhxError CONFIG if the topic's store list
 * lacks the address or has another Paxos port for it.
 */
export function ownStore(files: TopicFiles, own: OwnAddress, conf_path: string): OwnStore {
  const listed_in = files.info.store_config_path;
  const { set, index } = requireListed(files.stores, own, { conf_path, section: 'Store', listed_in });
  return { store: set, index };
}

/** Like `ownStore`, for a lock server. */
export function ownLock(files: TopicFiles, own: OwnAddress, conf_path: string): OwnLock {
  const listed_in = files.info.lock_config_path;
  const { set, index } = requireListed(files.locks, own, { conf_path, section: 'Lock', listed_in });
  return { lock: set, index };
}

/**
 * The cluster name and replica number that the replica at `ip`:`port` records in its data folder; null if the topic's
 * files do not list that address.
 */
export function folderOwner(
  files: TopicFiles,
  service: 'store' | 'lock',
  ip: string,
  port: number,
): FolderOwner | null {
  const found = find<StoreConfig | LockConfig>(service === 'store' ? files.stores : files.locks, ip, port);
  if (found === null) return null;
  const id = 'store_id' in found.set ? found.set.store_id : found.set.lock_id;
  return { cluster: `${files.info.topic_name}/${service}/${id}`, replica: found.index + 1 };
}

function find<Set extends ReplicaSet>(sets: readonly Set[], ip: string, port: number) {
  for (const set of sets) {
    const index = set.addrs.findIndex((addr) => addr.ip === ip && addr.port === port);
    if (index >= 0) return { set, index };
  }
  return null;
}

function requireListed<Set extends ReplicaSet>(
  sets: readonly Set[],
  own: OwnAddress,
  files: { readonly conf_path: string; readonly section: string; readonly listed_in: string },
) {
  const { conf_path, section, listed_in } = files;
  const found = find(sets, own.ip, own.port);
  if (found === null) {
    const endpoints = sets.flatMap(({ addrs }) => addrs.map(({ ip, port }) => formatAddress(ip, port)));
    const location = { file: conf_path, key: 'Server.BindIP, Server.Port' };
    throw notListed(location, formatAddress(own.ip, own.port), listed_in, endpoints);
  }
  const paxos_port = found.set.addrs[found.index]?.paxos_port;
  if (paxos_port !== own.paxos_port) {
    const location = { file: conf_path, key: `${section}.PaxosPort` };
    throw configError(location, `is ${own.paxos_port}, but ${listed_in} says ${paxos_port}`, 'make the two equal');
  }
  return found;
}

/** Whether the topic has a scheduler at this address. */
export function isScheduler({ scheduler }: TopicFiles, { ip, port }: Endpoint): boolean {
  return find([scheduler], ip, port) !== null;
}

/** Returns a scheduler's index in the topic's scheduler list. Throws PhxError CONFIG if it is not listed. */
export function ownScheduler(files: TopicFiles, own: Endpoint, conf_path: string): number {
  const found = find([files.scheduler], own.ip, own.port);
  if (found !== null) return found.index;
  const endpoints = files.scheduler.addrs.map(({ ip, port }) => formatAddress(ip, port));
  const location = { file: conf_path, key: 'Server.BindIP, Server.Port' };
  throw notListed(location, formatAddress(own.ip, own.port), files.info.scheduler_config_path, endpoints);
}

/** The consumer with this `ip` and `port`, null if there is none. */
export function findConsumer(files: TopicFiles, own: Endpoint): ConsumerConfig | null {
  // Applications pass `ip` as an option, so it may not be in its canonical form.
  const ip = canonicalHost(String(own.ip));
  return files.consumers.find(({ addr }) => addr.ip === ip && addr.port === own.port) ?? null;
}

/** The consumer with this `ip` and `port`. Throws PhxError CONFIG if the topic's consumer file does not list it. */
export function ownConsumer(files: TopicFiles, own: Endpoint, conf_path: string): ConsumerConfig {
  const found = findConsumer(files, own);
  if (found !== null) return found;
  const endpoints = files.consumers.map(({ addr }) => formatAddress(addr.ip, addr.port));
  const location = { file: conf_path, key: 'consumer.ip, consumer.port' };
  throw notListed(location, formatAddress(String(own.ip), own.port), files.info.consumer_config_path, endpoints);
}

function notListed(location: ConfigLocation, own: string, listed_in: string, endpoints: readonly string[]) {
  const listed = endpoints.length === 0 ? 'no address' : endpoints.slice(0, 10).join(', ');
  const where = listed_in === '' ? 'the configuration' : listed_in;
  return configError(location, `${own} is not in ${where}, which lists ${listed}`, 'correct one of the two files');
}
