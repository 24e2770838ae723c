/**
 * Turns the configuration files of the original into the options of a store, and keeps its settings current across
 * reloads. docs/from-files/configuration.md describes each key.
 */
import type { Logger } from '../common/diagnostics/logger.js';
import { formatAddress } from '../common/net/address.js';
import { type GlobalConfig, loadGlobalConfig, type TopicFiles } from '../config/global_config.js';
import { configError } from '../config/report.js';
import type { QueueInfo, SkipInfo, StoreConfig, Topic } from '../config/schema.js';
import { findStore, ownStore } from '../config/server/own_address.js';
import type { StoreConf } from '../config/server/server_conf.js';
import { servesPub, type TopicConfig } from '../config/topic.js';
import { assert } from '../errors.js';
import type { Identity } from '../paxos/bootstrap/identity.js';
import type { Replica } from '../paxos/replicated_log.js';
import { type ListedSets, ReplicaConfiguration, replicasOf } from '../replica/configuration.js';
import type { NumberedSettings, SkipRule } from './host/config/numbered_settings.js';
import { DEFAULT_TUNING, type SettingsSource, type StoreSettings, type StoreTuning } from './host/config/settings.js';
import type { StoreDefinition } from './store.js';

const STORES: ListedSets<StoreConfig> = {
  noun: 'store',
  setsOf: (files) => files.stores,
  idOf: ({ store_id }) => store_id,
  keyPathOf: ({ info }) => `${info.store_config_path}: stores`,
  put: (files, sets) => ({ ...files, stores: sets }),
};

/** Replication reads these keys only at start-up, so a change needs a restart. */
const FIXED_KEYS = ['store_paxos_master_lease', 'store_paxos_max_hold_threads', 'store_paxos_batch_count'] as const;

/**
 * Loads the files that a store's server file names, and describes that store. Throws PhxError CONFIG. The files are
 * watched while the store runs.
 */
export function storeFromFiles(conf: StoreConf, logger: Logger): StoreDefinition {
  const { global, files, identity, store_id } = resolveReplica(conf, (line) => logger.warn(line));
  const { topic_id, topic_name } = files.info;
  const own = { ip: conf.server.bind_ip, port: conf.server.port };
  const openSettings = (onChange: () => void): SettingsSource => {
    const watched = new ReplicaConfiguration({ global, files, own, logger, sets: STORES, fixedKeys, onChange });
    return {
      read: () => {
        assert(watched.set !== null, 'a reload keeps the address list of a running replica');
        return { ...settingsOf(watched.files, watched.set), is_listed: watched.is_listed };
      },
      reloads: () => watched.state,
      close: () => watched.close(),
    };
  };
  return { identity, topic_id, topic_name, store_id, replica: conf, openSettings };
}

function fixedKeys(reloaded: Topic, started: Topic): readonly (keyof Topic)[] {
  const changed = FIXED_KEYS.filter((key) => reloaded[key] !== started[key]);
  return reloaded.items_byte_size_limit > started.items_byte_size_limit
    ? [...changed, 'items_byte_size_limit']
    : changed;
}

/** A replica's identity and peers, with the configuration that they came from. */
export interface ResolvedReplica {
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  readonly store_id: number;
  readonly identity: Identity;
  readonly replicas: readonly Replica[];
}

/**
 * Loads the global configuration and finds this replica in it. Throws PhxError CONFIG if a file is invalid or does not
 * list the replica's address. Passes each configuration warning to `onWarning`.
 */
export function resolveReplica(conf: StoreConf, onWarning: (line: string) => void): ResolvedReplica {
  const { server, paxos_port, file, groups } = conf;
  const global = loadGlobalConfig(conf.global_config_path, { onWarning });
  const files = topicOf(conf, global);
  const { store, index } = ownStore(files, { ip: server.bind_ip, port: server.port, paxos_port }, file);
  return {
    global,
    files,
    store_id: store.store_id,
    identity: { cluster: `${files.info.topic_name}/store/${store.store_id}`, replica: index + 1, groups },
    replicas: replicasOf(store),
  };
}

/** Returns the topic that the server's file names, or else the topic that has a store at the server's address. */
function topicOf({ topic, server, file }: StoreConf, global: GlobalConfig): TopicFiles {
  const at = { file, key: 'Store.Topic' };
  if (topic !== '') return global.requireTopic(topic, at);
  const found = global.topics.find((files) => findStore(files, server.bind_ip, server.port) !== null);
  if (found !== undefined) return found;
  const problem = `is empty, and no topic of ${global.file} has a store at ${formatAddress(server.bind_ip, server.port)}`;
  throw configError(at, problem, 'name the topic, or list the address in its store file');
}

/** Returns the settings that one load of a topic's files gives to one of its stores. */
export function settingsOf(files: TopicFiles, store: StoreConfig): StoreSettings {
  const { topic, queue_infos } = files.topic;
  return {
    members: store.addrs.map(({ ip, port, paxos_port, site }, i) => ({ id: i + 1, host: ip, port, paxos_port, site })),
    is_listed: true,
    preferred_site: store.preferred_site || topic.store_preferred_site,
    topology: { stores: files.stores },
    tuning: tuningOf(topic, queue_infos),
    numbered: numberedSettingsOf(files),
  };
}

/** Returns the limits and timings that a topic file gives to its stores. */
export function tuningOf(topic: Topic, queue_infos: readonly QueueInfo[]): StoreTuning {
  return {
    lease_ms: topic.store_paxos_master_lease,
    // The C++ original lets `store_paxos_max_hold_threads` batches of `store_paxos_batch_count` proposals wait.
    proposals_waiting_max: Math.max(1, topic.store_paxos_max_hold_threads) * Math.max(1, topic.store_paxos_batch_count),
    propose_timeout_ms: topic.store_paxos_propose_timeout_ms,
    propose_wait_threshold_ms: topic.store_paxos_propose_wait_time_threshold_ms,
    balance_interval_s: topic.store_adjust_master_rate_time_interval_s,
    led_percent_max: topic.store_adjust_max_master_rate,
    checkpoint_interval_ms: Math.max(1, topic.store_make_cp_interval_s) * 1_000,
    retained_instances_max: topic.store_paxos_hold_log_count,
    history_bytes_max: topic.store_hold_bytes,
    add_bytes_max: topic.items_byte_size_limit,
    add_items_max: Math.max(DEFAULT_TUNING.add_items_max, topic.batch_limit),
    get_loop_max_time_ms: topic.store_get_loop_max_time_ms,
    dead_letter_bytes_max: topic.store_dead_letter_bytes,
    delayed_bytes_max: topic.store_delayed_bytes,
    takeover_ms: topic.consumer_takeover_s === 0 ? 0 : topic.consumer_takeover_s * 1_000 + maxPauseMs(queue_infos),
    retention_s: topic.store_hold_s,
    unconsumed_retention_s: topic.store_unconsumed_hold_s,
  };
}

/**
 * The longest configured pause of a consumer between two Gets. It is doubled, because a consumer may pause for longer
 * than configured.
 */
function maxPauseMs(queue_infos: readonly QueueInfo[]): number {
  const pauses_us = queue_infos.map(
    (info) =>
      info.sleep_us_per_get +
      Math.max(info.sleep_us_on_get_fail, info.sleep_us_on_get_no_item, info.sleep_us_on_get_size_too_small),
  );
  return (2 * Math.max(0, ...pauses_us)) / 1_000;
}

function numberedSettingsOf({ topic, stores }: TopicFiles): NumberedSettings {
  return {
    queue_ids: [...new Set(topic.queue_infos.flatMap(({ queue_info_id }) => topic.queuesOf(queue_info_id)))],
    pubs: topic.pubs.map(({ pub_id, name, consumer_group_ids, queue_info_ids }) => ({
      pub_id,
      name,
      consumer_group_ids,
      queue_ids: new Set(queue_info_ids.flatMap((queue_info_id) => ownQueuesOf(topic, queue_info_id))),
      first_queue_ids: new Set(topic.queuesOf(topic.queueInfoByCount(pub_id, 0)?.queue_info_id ?? 0)),
      store_ids: stores.filter((store) => servesPub(store, pub_id)).map(({ store_id }) => store_id),
    })),
    ignored_consumer_groups: topic.topic.consumer_ignore_consumer_group_ids,
    skip_rules: topic.skip_infos.map((info) => skipRuleOf(topic, info)),
    replays: topic.replay_infos,
  };
}

/** The files write "any" as -1, and as 0 for a uin. */
function skipRuleOf(topic: TopicConfig, info: SkipInfo): SkipRule {
  const idOf = (id: number): number | null => (id === -1 ? null : id);
  return {
    uin: info.uin === 0n ? null : info.uin,
    pub_id: idOf(info.pub_id),
    handle_id: idOf(info.handle_id),
    consumer_group_id: idOf(info.consumer_group_id),
    queue_ids: info.queue_info_id === -1 ? null : new Set(ownQueuesOf(topic, info.queue_info_id)),
  };
}

/** The queues of a queue_info, without those that a later queue_info also lists, and that belong to that one. */
function ownQueuesOf(topic: TopicConfig, queue_info_id: number): number[] {
  const queue_ids = topic.queuesOf(queue_info_id);
  return queue_ids.filter((queue_id) => topic.queueInfoByQueue(queue_id)?.queue_info_id === queue_info_id);
}
