/** The fault rates and core options of a run, drawn from its seed. */
import { type CoreOptions, DEFAULT_CORE_OPTIONS, type Message } from '../../../src/ts/paxos/core/types.js';
import type { Random } from '../../support/random.js';
import type { DiskFaults } from './disk.js';

/**
 * The fault rates of a run. Fields without a unit are probabilities; `_mean_ms` fields are mean durations or intervals.
 */
export interface Faults {
  readonly drop: number;
  readonly duplicate: number;
  readonly delay: number;
  readonly delay_mean_ms: number;
  readonly latency_ms: number;
  readonly crash_mean_ms: number;
  readonly partition_mean_ms: number;
  /** Time between pauses. A paused process handles no input, but its monotonic clock keeps running. */
  readonly pause_mean_ms: number;
  /** Time between suspensions of a replica's machine. A suspension is a pause that also stops the monotonic clock. */
  readonly suspend_mean_ms: number;
  /** Time between periods of CPU starvation, in which replicas stall again and again. */
  readonly starvation_mean_ms: number;
  /** Time between leadership transfers. */
  readonly transfer_mean_ms: number;
  /** Time between membership changes. */
  readonly change_mean_ms: number;
  readonly checkpoint_mean_ms: number;
  /** If this is infinite, no disk is lost and the cluster may shrink to two voters. */
  readonly wipe_mean_ms: number;
  /** Probability that a restarting replica reads a corrupt value. */
  readonly corruption: number;
  /** Probability of a partition when a membership change is requested or applied. */
  readonly partition_after_change: number;
  /**
   * This and the next two: probability that a replica crashes right after it sends a promise, an acceptance or a lease
   * grant.
   */
  readonly crash_after_promise: number;
  readonly crash_after_accepted: number;
  readonly crash_after_grant: number;
  /** Probability that all replicas crash right after a proposal is acknowledged. */
  readonly power_cut_after_acknowledgement: number;
  readonly propose_mean_ms: number;
  readonly lease_ms: number;
}

/** Draws the fault rates of a run. */
export function drawFaults(random: Random): Faults {
  return {
    drop: random.chance(0.5) ? 0 : random.between(0, 0.2),
    duplicate: random.between(0, 0.1),
    delay: random.between(0, 0.1),
    delay_mean_ms: random.pick([100, 1_000]),
    latency_ms: random.pick([0.1, 0.5, 2, 20]),
    crash_mean_ms: random.between(1_000, 20_000),
    partition_mean_ms: random.between(1_000, 20_000),
    pause_mean_ms: random.between(1_000, 20_000),
    suspend_mean_ms: random.between(1_000, 20_000),
    starvation_mean_ms: random.pick([5_000, 20_000, Number.POSITIVE_INFINITY]),
    transfer_mean_ms: random.pick([200, 500, 5_000]),
    change_mean_ms: random.pick([300, 1_000, 5_000]),
    checkpoint_mean_ms: random.pick([200, 2_000, 20_000]),
    wipe_mean_ms: random.pick([2_000, 20_000, Number.POSITIVE_INFINITY]),
    corruption: random.pick([0, 0.2]),
    partition_after_change: random.pick([0, 0.5, 1]),
    crash_after_promise: random.pick([0, 0.1, 0.5]),
    crash_after_accepted: random.chance(0.5) ? 0 : random.between(0, 0.002),
    crash_after_grant: random.chance(0.5) ? 0 : random.between(0, 0.01),
    power_cut_after_acknowledgement: random.chance(0.5) ? 0 : random.between(0, 0.001),
    propose_mean_ms: random.pick([2, 10, 40]),
    lease_ms: random.pick([300, 300, 1_000]),
  };
}

/** Draws the latency of one disk. */
export function drawDiskFaults(random: Random): DiskFaults {
  return { sync_mean_ms: random.pick([0.2, 1, 5]), stall: random.pick([0, 0, 0.01]) };
}

/** Draws the core options of a run. */
export function coreOptions({ lease_ms }: Faults, random: Random): CoreOptions {
  return {
    ...DEFAULT_CORE_OPTIONS,
    lease_ms,
    lease_max_ms: random.pick([lease_ms, 1_500, 3_000]),
    // Delays make the lease grow up to `lease_max_ms`. It stays longer until `lease_calm_ms` pass without such a delay.
    lease_calm_ms: random.pick([500, 2_000, 5_000]),
    lease_margin_ms: lease_ms / 20,
    heartbeat_ms: lease_ms / 3,
    // The number of instances that a leader may have in flight.
    window_max: random.pick([1, 4, 16]),
  };
}

/** Draws limits that a few proposals reach. */
export function smallLimits(random: Random): Partial<CoreOptions> {
  const draw = (name: keyof CoreOptions, ...values: number[]) => ({
    [name]: random.pick([...values, DEFAULT_CORE_OPTIONS[name]]),
  });
  return {
    ...draw('waiting_max', 1, 20),
    ...draw('waiting_bytes_max', 12, 100),
    ...draw('batch_bytes_max', 4, 12),
    ...draw('accepted_ahead_bytes_max', 100, 1_000),
    ...draw('fetch_ahead_bytes_max', 1, 200),
    ...draw('candidate_lag_max', 20, 100),
    ...draw('apply_batch_max', 2, 32),
  };
}

/** Probability that a replica crashes right after it sends a message of this type. */
export function crashProbability(faults: Faults, type: Message['type']): number {
  switch (type) {
    case 'promise':
      return faults.crash_after_promise;
    case 'accepted':
      return faults.crash_after_accepted;
    case 'heartbeat_reply':
      return faults.crash_after_grant;
    default:
      return 0;
  }
}

/**
 * The delay of each delivered copy of a message, in milliseconds. Empty if the message is lost. While `healing` is
 * true, no message is lost, duplicated or held back.
 */
export function deliveryDelays(faults: Faults, random: Random, type: Message['type'], healing: boolean): number[] {
  const { drop, duplicate, delay, delay_mean_ms, latency_ms } = faults;
  if (healing) return [latency_ms * random.between(0.5, 1.5)];
  if (random.chance(drop)) return [];
  const copies = random.chance(duplicate) ? 2 : 1;
  // `take_over` tells the target of a leadership transfer to start an election at once. Deliver extra copies late, to
  // check that replicas ignore them: obeying one after another leader was elected would break that leader's lease.
  const stale = type === 'take_over' ? 2 : 0;
  return Array.from({ length: copies + stale }, (_, copy) => {
    const late = copy >= copies || random.chance(delay) ? random.wait(delay_mean_ms) : 0;
    return latency_ms * random.between(0.5, 1.5) + late;
  });
}
