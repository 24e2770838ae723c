import type { LockConfig, Topic } from '../config/schema.js';
import type { ConfigState } from '../config/watch.js';
import type { Replica } from '../paxos/replicated_log.js';
import { type ListedSets, ReplicaConfiguration, type ReplicaConfigurationOptions } from '../replica/configuration.js';
import type { AddressBook, ServerAddress } from '../replica/leadership/mastership.js';
import { type MastershipRules, mastershipRules } from '../replica/leadership/preferred_leader.js';

const LOCKS: ListedSets<LockConfig> = {
  noun: 'lock',
  setsOf: (files) => files.locks,
  idOf: ({ lock_id }) => lock_id,
  keyPathOf: ({ info }) => `${info.lock_config_path}: locks`,
  put: (files, sets) => ({ ...files, locks: sets }),
};

/** Options of `LockConfiguration`. */
export interface LockConfigurationOptions extends Omit<ReplicaConfigurationOptions<LockConfig>, 'sets' | 'fixedKeys'> {
  readonly lock_id: number;
  readonly groups: number;
}

/**
 * A lock server's view of its configuration, kept current across reloads. In the configuration, a "lock" is a set of
 * lock servers that replicate the same keys, and `lock_id` identifies that set.
 */
export class LockConfiguration implements AddressBook {
  readonly topic_id: number;
  readonly lock_id: number;
  readonly #groups: number;
  readonly #replica: ReplicaConfiguration<LockConfig>;

  constructor(options: LockConfigurationOptions) {
    this.topic_id = options.files.info.topic_id;
    this.lock_id = options.lock_id;
    this.#groups = options.groups;
    this.#replica = new ReplicaConfiguration({ ...options, sets: LOCKS, fixedKeys });
  }

  get topic(): Topic {
    return this.#replica.topic;
  }

  /** The lock servers that are configured under this `lock_id`. */
  get replicas(): readonly Replica[] {
    return this.#replica.replicas;
  }

  /** Whether the most recently loaded configuration files list this replica. */
  get is_listed(): boolean {
    return this.#replica.is_listed;
  }

  get mastership(): MastershipRules {
    const { lock_adjust_master_rate_time_interval_s, lock_adjust_max_master_rate } = this.topic;
    const settings = {
      sites: this.replicas.map(() => ''),
      preferred_site: '',
      interval_s: lock_adjust_master_rate_time_interval_s,
      max_rate: lock_adjust_max_master_rate,
    };
    return mastershipRules(settings, this.#groups);
  }

  get state(): ConfigState {
    return this.#replica.state;
  }

  addressOf({ host, paxos_port }: Replica): ServerAddress | null {
    const addrs = this.#replica.set?.addrs ?? [];
    return addrs.find((addr) => addr.ip === host && addr.paxos_port === paxos_port) ?? null;
  }

  close(): void {
    this.#replica.close();
  }
}

/** Configuration keys whose changes take effect only after a restart. docs/from-files/configuration.md marks them. */
const RESTART_KEYS = [
  'lock_paxos_master_lease',
  'lock_paxos_max_hold_threads',
  'lock_paxos_batch_count',
  'lock_paxos_nr_hold_log',
] as const;

/** Returns the `RESTART_KEYS` whose reloaded value differs from the value with which the server started. */
function fixedKeys(fresh: Topic, started: Topic): readonly (keyof Topic)[] {
  return RESTART_KEYS.filter((key) => fresh[key] !== started[key]);
}
