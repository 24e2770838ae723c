import { PhxError } from '../errors.js';
import type { ReplicatedLog } from '../paxos/replicated_log.js';
import { advanceTime } from './keys.js';
import type { LockStateMachine } from './state_machine.js';

/** How often expired key-value records are removed from memory. */
const PURGE_EVERY_MS = 50;
/** The most records that one `purge` call removes. Removing this many takes a few milliseconds. */
const PURGE_RECORDS_MAX = 5_000;
/**
 * How often a master writes its clock reading to the log of a Paxos group in which some key has a lease. After all
 * replicas have stopped at once, the clock resumes from the last reading in the log. A lease is then extended by at
 * most this interval plus the downtime.
 */
const TIME_SYNC_MS = 1_000;

/** Options of `LockCleaner`. */
export interface CleanerOptions {
  readonly log: ReplicatedLog;
  readonly machine: LockStateMachine;
  /** Called with the number of purged records. */
  readonly onPurged: (records: number) => void;
  /** Called with an unexpected error. */
  readonly onBug: (error: unknown) => void;
}

/**
 * Advances each Paxos group's replicated time, and purges expired key-value records from memory. The replicated time is
 * the newest clock reading in the group's log, and it alone decides whether a record has expired. All replicas
 * therefore agree on which records have expired, and each replica can purge them without proposing any deletion.
 */
export class LockCleaner {
  readonly #options: CleanerOptions;
  readonly #advancing = new Set<number>();
  #timers: NodeJS.Timeout[] = [];

  constructor(options: CleanerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timers = [
      setInterval(() => this.purge(), PURGE_EVERY_MS),
      setInterval(() => this.syncTime(), TIME_SYNC_MS / 4),
    ];
  }

  stop(): void {
    for (const timer of this.#timers) clearInterval(timer);
  }

  /** Purges up to `PURGE_RECORDS_MAX` expired records. */
  purge(): void {
    const { log, machine, onPurged } = this.#options;
    let left = PURGE_RECORDS_MAX;
    for (let group = 0; group < log.groups && left > 0; group += 1) left -= machine.table(group).purge(left);
    if (left < PURGE_RECORDS_MAX) onPurged(PURGE_RECORDS_MAX - left);
  }

  /**
   * Proposes the current clock reading in each Paxos group that this replica leads, if a key of that group has a lease
   * and the group's replicated time is nearly `TIME_SYNC_MS` old.
   */
  syncTime(): void {
    const { log, machine, onBug } = this.#options;
    for (let group = 0; group < log.groups; group += 1) {
      const table = machine.table(group);
      const lag_ms = machine.clock(group).now_ms() - table.time_ms;
      const due = table.leases > 0 && lag_ms >= (TIME_SYNC_MS * 3) / 4 && !this.#advancing.has(group);
      if (!due || log.mastership(group).role !== 'master') continue;
      this.#advancing.add(group);
      advanceTime(group, this.#options)
        .catch((error: unknown) => {
          // A failed proposal is harmless: the current or next master tries again.
          if (!(error instanceof PhxError)) onBug(error);
        })
        .finally(() => this.#advancing.delete(group));
    }
  }
}
