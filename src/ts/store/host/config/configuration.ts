/** This folder derives a store's settings from the configuration files, and keeps them current across reloads. */
import type { Logger } from '../../../common/diagnostics/logger.js';
import type { GlobalConfig, TopicFiles } from '../../../config/global_config.js';
import type { StoreConfig, Topic } from '../../../config/schema.js';
import type { ConfigState } from '../../../config/watch.js';
import type { CheckpointOptions } from '../../../paxos/checkpoint/checkpointer.js';
import type { Replica } from '../../../paxos/replicated_log.js';
import { type ListedSets, ReplicaConfiguration } from '../../../replica/configuration.js';
import {
  type MastershipRules,
  type MastershipSettings,
  mastershipRules,
} from '../../../replica/leadership/preferred_leader.js';
import type { Topology } from '../../../store_client/queues/connection/connection.js';
import { ConfiguredView } from './configured_view.js';
import { checkpointOptions } from './paxos_options.js';
import { type QueueView, queueView } from './queue_view.js';
import type { StoreView } from './store_view.js';

const STORES: ListedSets<StoreConfig> = {
  noun: 'store',
  setsOf: (files) => files.stores,
  idOf: ({ store_id }) => store_id,
  keyPathOf: ({ info }) => `${info.store_config_path}: stores`,
  put: (files, sets) => ({ ...files, stores: sets }),
};

/** Supplies a store's configuration: from the files, or from the program that embeds the store. */
export interface ConfigSource {
  readonly files: TopicFiles;
  /** This replica's store, as `files` list it. */
  readonly set: StoreConfig | null;
  readonly replicas: readonly Replica[];
  /** Whether the latest configuration lists this replica. */
  readonly is_listed: boolean;
  /** The preferred leaders. By default they follow from the sites in `set`. */
  readonly leaders?: readonly number[];
  /** Set if stores are added and removed at run time. */
  readonly topology?: Pick<Topology, 'catalog_store' | 'removed_stores' | 'local_catalog'>;
  readonly state: ConfigState;
  close(): void;
}

/** Opens a source, which calls `onChange` after each change. */
export type OpenConfigSource = (onChange: () => void) => ConfigSource;

type OwnAddress = { readonly ip: string; readonly port: number };

/** Returns the source that watches the files, which were loaded at start-up. */
export function watchedFiles(
  global: GlobalConfig,
  files: TopicFiles,
  own: OwnAddress,
  logger: Logger,
): OpenConfigSource {
  return (onChange) => new ReplicaConfiguration({ global, files, own, logger, sets: STORES, fixedKeys, onChange });
}

/** Options of {@link StoreConfiguration}. */
export interface StoreConfigurationOptions {
  readonly openSource: OpenConfigSource;
  /** This replica's address, as the configuration lists it. */
  readonly own: OwnAddress;
  readonly groups: number;
  /** Called after a change has taken effect. */
  readonly onChange: () => void;
}

/** The live configuration of a store. It rebuilds the derived settings after each change of its source. */
export class StoreConfiguration {
  readonly #options: StoreConfigurationOptions;
  readonly #source: ConfigSource;
  /** A source may build its files again for each caller, and every proposal reads a setting of the topic. */
  #topic: Topic;
  #view: StoreView;
  #queue_view: QueueView | null = null;
  #mastership: MastershipRules;

  constructor(options: StoreConfigurationOptions) {
    this.#options = options;
    this.#source = options.openSource(() => {
      this.#topic = this.files.topic.topic;
      this.#view = this.#buildView();
      this.#queue_view = null;
      this.#mastership = this.#buildMastership();
      options.onChange();
    });
    this.#topic = this.files.topic.topic;
    this.#view = this.#buildView();
    this.#mastership = this.#buildMastership();
  }

  get files(): TopicFiles {
    return this.#source.files;
  }

  get topic(): Topic {
    return this.#topic;
  }

  get view(): StoreView {
    return this.#view;
  }

  /** The settings that named queues use. */
  get queue_view(): QueueView {
    if (this.#queue_view === null) {
      const { catalog_store, removed_stores, local_catalog } = this.#source.topology ?? {};
      this.#queue_view = { catalog_store, removed_stores, local_catalog, ...queueView(this.#source.files, this.#view) };
    }
    return this.#queue_view;
  }

  /** The replicas of the store. */
  get replicas(): readonly Replica[] {
    return this.#source.replicas;
  }

  /** Whether the latest files list this replica. */
  get is_listed(): boolean {
    return this.#source.is_listed;
  }

  get mastership(): MastershipRules {
    return this.#mastership;
  }

  get state(): ConfigState {
    return this.#source.state;
  }

  /** Returns checkpoint options whose `retained_instances_max` follows reloads. */
  liveCheckpointOptions(): CheckpointOptions {
    const current = (): CheckpointOptions => checkpointOptions(this.topic, this.#options.groups);
    return {
      ...current(),
      get retained_instances_max() {
        return current().retained_instances_max;
      },
    };
  }

  close(): void {
    this.#source.close();
  }

  #buildView(): StoreView {
    return new ConfiguredView(this.#source.files, this.#options.own);
  }

  #buildMastership(): MastershipRules {
    const { set, leaders } = this.#source;
    return mastershipRules({ leaders, ...mastershipSettings(this.topic, set) }, this.#options.groups);
  }
}

/** Collects the settings that choose the preferred leaders. `store` is null if the files do not list this store. */
export function mastershipSettings(topic: Topic, store: StoreConfig | null): MastershipSettings {
  return {
    sites: (store?.addrs ?? []).map(({ site }) => site),
    preferred_site: store?.preferred_site || topic.store_preferred_site,
    interval_s: topic.store_adjust_master_rate_time_interval_s,
    max_rate: topic.store_adjust_max_master_rate,
  };
}

/** Replication reads these keys only at start-up, so a change needs a restart (docs/from-files/configuration.md). */
const FIXED_KEYS = ['store_paxos_master_lease', 'store_paxos_max_hold_threads', 'store_paxos_batch_count'] as const;

function fixedKeys(reloaded: Topic, started: Topic): readonly (keyof Topic)[] {
  const changed = FIXED_KEYS.filter((key) => reloaded[key] !== started[key]);
  return reloaded.items_byte_size_limit > started.items_byte_size_limit
    ? [...changed, 'items_byte_size_limit']
    : changed;
}
