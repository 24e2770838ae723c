/** This folder derives a store's settings from the configuration files, and keeps them current across reloads. */
import type { Logger } from '../../common/logger.js';
import type { GlobalConfig, TopicFiles } from '../../config/global_config.js';
import type { StoreConfig, Topic } from '../../config/schema.js';
import type { ConfigState } from '../../config/watch.js';
import type { CheckpointOptions } from '../../paxos/checkpoint/checkpointer.js';
import type { Replica } from '../../paxos/replicated_log.js';
import { type ListedSets, ReplicaConfiguration } from '../../replica/configuration.js';
import {
  type MastershipRules,
  type MastershipSettings,
  mastershipRules,
} from '../../replica/leadership/preferred_leader.js';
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

/** Options of {@link StoreConfiguration}. */
export interface StoreConfigurationOptions {
  /** The configuration loaded at start-up. */
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  /** This replica's address, as the files list it. */
  readonly own: { readonly ip: string; readonly port: number };
  readonly groups: number;
  readonly logger: Logger;
  /** Called after a reload has taken effect. */
  readonly onChange: () => void;
}

/** The live configuration of a store. It watches the files and rebuilds the derived settings after each reload. */
export class StoreConfiguration {
  readonly #options: StoreConfigurationOptions;
  readonly #replica: ReplicaConfiguration<StoreConfig>;
  #view: StoreView;
  #queue_view: QueueView | null = null;
  #mastership: MastershipRules;

  constructor(options: StoreConfigurationOptions) {
    this.#options = options;
    this.#replica = new ReplicaConfiguration({
      ...options,
      sets: STORES,
      fixedKeys,
      onChange: () => {
        this.#view = this.#buildView();
        this.#queue_view = null;
        this.#mastership = this.#buildMastership();
        options.onChange();
      },
    });
    this.#view = this.#buildView();
    this.#mastership = this.#buildMastership();
  }

  get topic(): Topic {
    return this.#replica.topic;
  }

  get view(): StoreView {
    return this.#view;
  }

  /** The settings that named queues use. */
  get queue_view(): QueueView {
    this.#queue_view ??= queueView(this.#replica.files, this.#view);
    return this.#queue_view;
  }

  /** The replicas of the store. */
  get replicas(): readonly Replica[] {
    return this.#replica.replicas;
  }

  /** Whether the latest files list this replica. */
  get is_listed(): boolean {
    return this.#replica.is_listed;
  }

  get mastership(): MastershipRules {
    return this.#mastership;
  }

  get state(): ConfigState {
    return this.#replica.state;
  }

  /** Returns checkpoint options whose `held_instances_max` follows reloads. */
  liveCheckpointOptions(): CheckpointOptions {
    const current = (): CheckpointOptions => checkpointOptions(this.topic, this.#options.groups);
    return {
      ...current(),
      get held_instances_max() {
        return current().held_instances_max;
      },
    };
  }

  close(): void {
    this.#replica.close();
  }

  #buildView(): StoreView {
    return new ConfiguredView(this.#replica.files, this.#options.own);
  }

  #buildMastership(): MastershipRules {
    return mastershipRules(mastershipSettings(this.topic, this.#replica.set), this.#options.groups);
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

/** Replication reads these keys only at start-up, so a change needs a restart (docs/reference/configuration.md). */
const FIXED_KEYS = ['store_paxos_master_lease', 'store_paxos_max_hold_threads', 'store_paxos_batch_count'] as const;

function fixedKeys(reloaded: Topic, started: Topic): readonly (keyof Topic)[] {
  const changed = FIXED_KEYS.filter((key) => reloaded[key] !== started[key]);
  return reloaded.items_byte_size_limit > started.items_byte_size_limit
    ? [...changed, 'items_byte_size_limit']
    : changed;
}
