/**
 * This folder holds the settings of a store that may change while it runs, and the views that the store derives from
 * them. The settings are plain data: `serve` builds them from its member list, and store/from_files.ts from files.
 */
import type { Replica } from '../../../paxos/replicated_log.js';
import type { ReloadState } from '../../../replica/status.js';
import type { Topology } from '../../../store_client/queues/connection/connection.js';
import type { NumberedSettings } from './numbered_settings.js';

/** Supplies a store's settings. The store reads them when it starts, and again after each call of `onChange`. */
export type OpenSettings = (onChange: () => void) => SettingsSource;

/** The origin of a running store's settings. */
export interface SettingsSource {
  read(): StoreSettings;
  /** Reports on the reloads, if the settings come from files. */
  reloads?(): ReloadState;
  /** Called when the store has stopped. */
  close?(): void;
}

/** The settings of a store at one moment. */
export interface StoreSettings {
  /** The replicas of this store. */
  readonly members: readonly StoreMember[];
  /** False once this replica has been removed. Clients cannot find it then, so it must not lead. */
  readonly is_listed: boolean;
  /** The site that should lead the Paxos groups, or '' for any. */
  readonly preferred_site: string;
  /**
   * The ids of the members that should lead the Paxos groups.
   * @default the members at the preferred site, or all if it has none
   */
  readonly leaders?: readonly number[];
  /** The stores of the cluster, including this one. */
  readonly topology: Pick<Topology, 'stores' | 'catalog_store' | 'removed_stores' | 'local_catalog'>;
  readonly tuning: StoreTuning;
  /** @default no numbered queues */
  readonly numbered?: NumberedSettings;
}

/** One replica of a store. */
export interface StoreMember extends Replica {
  /** The RPC port. */
  readonly port: number;
  /** The site label, or '' for none. */
  readonly site: string;
}

/** The limits and timings of a store. */
export interface StoreTuning {
  /** The master's lease, or null to let the master adjust it. Read only at start-up. */
  readonly lease_ms: number | null;
  /** How many proposals may wait in one Paxos group. Read only at start-up. */
  readonly proposals_waiting_max: number;
  readonly propose_timeout_ms: number;
  /** A Paxos group refuses new data while its oldest proposal is older than this. 0 disables the check. */
  readonly propose_wait_threshold_ms: number;
  /** The time between two rounds of leader balancing. */
  readonly balance_interval_s: number;
  /** The share of the Paxos groups that one replica may lead. */
  readonly led_percent_max: number;
  /** The time between two rounds of retention, after each of which a checkpoint may truncate the log. */
  readonly checkpoint_interval_ms: number;
  /** How many instances a Paxos group keeps for lagging replicas, and for replays of numbered queues. */
  readonly retained_instances_max: number;
  /** The limit on the settled messages and items that are kept for replays, summed over all Paxos groups. */
  readonly history_bytes_max: number;

  // The rest concerns numbered queues.

  /** The size limit of the items of one Add. It can be lowered at run time, but raised only by a restart. */
  readonly add_bytes_max: number;
  /** The most items in one Add. Every replica spends CPU time on each item, however small it is. */
  readonly add_items_max: number;
  /** How long one Get may search its queue. */
  readonly get_loop_max_time_ms: number;
  /** Memory limit for dead letters, summed over all Paxos groups. */
  readonly dead_letter_bytes_max: number;
  /** Memory limit for delayed items, summed over all Paxos groups. */
  readonly delayed_bytes_max: number;
  /** Another consumer takes over a queue that has not been polled for this long. 0 disables takeovers. */
  readonly takeover_ms: number;
  /** The age up to which acknowledged items are kept for replays. 0 means no limit on their age. */
  readonly retention_s: number;
  /** How long items are kept for a consumer group that has never polled. 0 means forever. */
  readonly unconsumed_retention_s: number;
}

/** The default limits and timings. */
export const DEFAULT_TUNING: StoreTuning = {
  lease_ms: null,
  proposals_waiting_max: 4_000,
  propose_timeout_ms: 1_500,
  propose_wait_threshold_ms: 800,
  balance_interval_s: 10,
  led_percent_max: 100,
  checkpoint_interval_ms: 10_000,
  retained_instances_max: 100_000,
  history_bytes_max: 256 * 1024 * 1024,
  add_bytes_max: 2 * 1024 * 1024,
  add_items_max: 10_000,
  get_loop_max_time_ms: 20,
  dead_letter_bytes_max: 64 * 1024 * 1024,
  delayed_bytes_max: 64 * 1024 * 1024,
  takeover_ms: 10_000,
  retention_s: 0,
  unconsumed_retention_s: 0,
};

/** The ids by which requests address a store. */
export interface StoreIds {
  readonly topic_id: number;
  readonly store_id: number;
}
