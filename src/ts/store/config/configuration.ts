/** The configuration of a running store, and what follows from it. */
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
import type { StoreView } from './store_view.js';

const STORES: ListedSets<StoreConfig> = {
  noun: 'store',
  of: (files) => files.stores,
  idOf: ({ store_id }) => store_id,
  placeOf: ({ info }) => `${info.store_config_path}: stores`,
  put: (files, sets) => ({ ...files, stores: sets }),
};

export interface StoreConfigurationOptions {
  /** What the store starts with. */
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  /** Its own address, as the files list it. */
  readonly own: { readonly ip: string; readonly port: number };
  readonly groups: number;
  readonly logger: Logger;
  /** A changed configuration is at work. */
  readonly onChange: () => void;
}

/** See the head of this file. */
export class StoreConfiguration {
  readonly #options: StoreConfigurationOptions;
  readonly #replica: ReplicaConfiguration<StoreConfig>;
  #view: StoreView;
  #mastership: MastershipRules;

  constructor(options: StoreConfigurationOptions) {
    this.#options = options;
    this.#replica = new ReplicaConfiguration({
      ...options,
      sets: STORES,
      fixedKeys,
      onChange: () => {
        this.#view = this.#viewNow();
        this.#mastership = this.#mastershipNow();
        options.onChange();
      },
    });
    this.#view = this.#viewNow();
    this.#mastership = this.#mastershipNow();
  }

  get topic(): Topic {
    return this.#replica.topic;
  }

  get view(): StoreView {
    return this.#view;
  }

  /** The replicas of the store. */
  get replicas(): readonly Replica[] {
    return this.#replica.replicas;
  }

  /** Whether the newest files list this replica. */
  get is_listed(): boolean {
    return this.#replica.is_listed;
  }

  get mastership(): MastershipRules {
    return this.#mastership;
  }

  get state(): ConfigState {
    return this.#replica.state;
  }

  /** The options of checkpoints as they are whenever they are read. */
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

  #viewNow(): StoreView {
    return new ConfiguredView(this.#replica.files, this.#options.own);
  }

  #mastershipNow(): MastershipRules {
    return mastershipRules(mastershipSettings(this.topic, this.#replica.set), this.#options.groups);
  }
}

/** What the files say of who leads. `store` null: it is not in the configuration. */
export function mastershipSettings(topic: Topic, store: StoreConfig | null): MastershipSettings {
  return {
    sites: (store?.addrs ?? []).map(({ site }) => site),
    preferred_site: store?.preferred_site || topic.store_preferred_site,
    interval_s: topic.store_adjust_master_rate_time_interval_s,
    max_rate: topic.store_adjust_max_master_rate,
  };
}

/** Keys that the replication is built from; docs/configuration.md marks them. */
const FIXED = ['store_paxos_master_lease', 'store_paxos_max_hold_threads', 'store_paxos_batch_count'] as const;

function fixedKeys(fresh: Topic, started: Topic): readonly (keyof Topic)[] {
  const changed = FIXED.filter((key) => fresh[key] !== started[key]);
  return fresh.items_byte_size_limit > started.items_byte_size_limit ? [...changed, 'items_byte_size_limit'] : changed;
}
