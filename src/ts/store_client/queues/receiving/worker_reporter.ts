/** Reports the workers of each group to the master of the queue's first partition, which counts them for all clients. */
import { PhxError } from '../../../errors.js';
import type { GroupOfQueue } from '../catalog/catalog_client.js';
import type { QueueConnection } from '../connection/connection.js';

/** The interval of the reports. A store keeps a worker for three intervals. */
const REPORT_MS = 10_000;
/** This many of the longest names fit into one request. */
const REPORT_NAMES_MAX = 400;
/** Maximum number of workers of one group that a client tracks. */
const GROUP_WORKERS_MAX = 10_000;

/** The sender of a receive. */
export interface WorkerName {
  readonly name: string;
  /** Whether several workers may use the name, such as a host's address. Each concurrent receive then counts. */
  readonly is_shared: boolean;
}

/** The receives under one name. */
export interface Receives {
  readonly is_shared: boolean;
  /** The number in progress. */
  active: number;
  /** The highest value of `active` since the last periodic report. */
  peak: number;
}

interface GroupWorkers {
  readonly target: GroupOfQueue;
  readonly workers: Map<string, Receives>;
  readonly unreported: Set<string>;
  is_reporting: boolean;
}

/** Tracks which workers receive. It reports a new worker at once, and the others periodically. */
export class WorkerReporter {
  readonly #connection: QueueConnection;
  readonly #groups = new Map<string, GroupWorkers>();
  #cancelTimer: (() => void) | null = null;

  constructor(connection: QueueConnection) {
    this.#connection = connection;
  }

  /** Records the start of a receive. The caller decrements `active` of the result when the receive ends. */
  enter(target: GroupOfQueue, { name, is_shared }: WorkerName): Receives {
    const key = `${target.queue.cluster_id}/${target.queue.queue_uid}/${target.group_id}`;
    let group = this.#groups.get(key);
    if (group === undefined) {
      group = { target, workers: new Map(), unreported: new Set(), is_reporting: false };
      this.#groups.set(key, group);
    }
    const receives = group.workers.get(name) ?? { is_shared, active: 0, peak: 0 };
    receives.active += 1;
    if (receives.active > receives.peak && (group.workers.size < GROUP_WORKERS_MAX || group.workers.has(name))) {
      receives.peak = receives.active;
      group.workers.set(name, receives);
      if (is_shared || receives.peak === 1) group.unreported.add(is_shared ? `${name}#${receives.peak}` : name);
      void this.#report(group);
    }
    this.#schedule();
    return receives;
  }

  /** Stops the reports. */
  close(): void {
    this.#cancelTimer?.();
  }

  #schedule(): void {
    if (this.#groups.size === 0 || this.#connection.is_closed) return;
    this.#cancelTimer ??= this.#connection.environment.after(REPORT_MS, () => this.#reportAll());
  }

  #reportAll(): void {
    this.#cancelTimer = null;
    for (const [key, group] of this.#groups) {
      for (const [name, receives] of group.workers) {
        if (!receives.is_shared) group.unreported.add(name);
        else for (let number = 1; number <= receives.peak; number += 1) group.unreported.add(`${name}#${number}`);
        receives.peak = receives.active;
        if (receives.active === 0) group.workers.delete(name);
      }
      if (group.workers.size === 0) this.#groups.delete(key);
      void this.#report(group);
    }
    this.#schedule();
  }

  /** A failed report is dropped, because the next periodic one repeats it. */
  async #report(group: GroupWorkers): Promise<void> {
    if (group.is_reporting) return;
    group.is_reporting = true;
    const partition = { index: 0, ...group.target };
    try {
      while (group.unreported.size > 0) {
        const workers = [...group.unreported].slice(0, REPORT_NAMES_MAX);
        for (const name of workers) group.unreported.delete(name);
        await this.#connection.callPartition('ReportWorkers', partition, { workers }, { timeout_ms: REPORT_MS });
      }
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      group.unreported.clear();
    } finally {
      group.is_reporting = false;
    }
  }
}
