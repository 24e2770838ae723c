/** The CPU load that a consumer reports to the scheduler. */
import { type CpuInfo, cpus } from 'node:os';
import { allowedCpus, cpuQuotas, type ReadText, readText } from './cpu_limits.js';

type ReadCpus = () => readonly Pick<CpuInfo, 'times'>[];

/** Running totals of used and available CPU time under one limit. */
interface Times {
  readonly busy_ms: number;
  readonly all_ms: number;
}

/**
 * Measures how much of the available CPU time was used since the last call. The CPUs that the process may run on and
 * the quota of each cgroup that contains the process are separate limits. The load is that of the limit closest to
 * exhaustion.
 */
export class MachineLoad {
  readonly #readCpus: ReadCpus;
  readonly #read: ReadText;
  readonly #now_ms: () => number;
  #last: ReadonlyMap<string, Times>;

  /** Tests replace the sources of CPU times, files and time. */
  constructor(readCpus: ReadCpus = cpus, read: ReadText = readText, now_ms = (): number => performance.now()) {
    this.#readCpus = readCpus;
    this.#read = read;
    this.#now_ms = now_ms;
    this.#last = this.#times();
  }

  /** Returns the load since the last call as an integer from 0 to 100. It is 0 if no time has passed. */
  percent(): number {
    const before = this.#last;
    this.#last = this.#times();
    let fraction = 0;
    for (const [limit, now] of this.#last) {
      const last = before.get(limit) ?? now;
      if (now.all_ms > last.all_ms)
        fraction = Math.max(fraction, (now.busy_ms - last.busy_ms) / (now.all_ms - last.all_ms));
    }
    return Math.round(100 * Math.min(1, fraction));
  }

  /**
   * Reads the totals of each limit. Each map key includes the limit's number of CPUs. A resized limit therefore gets a
   * new key, and its totals are not compared with those from before the resize.
   */
  #times(): Map<string, Times> {
    const all = this.#readCpus();
    const isAllowed = allowedCpus(this.#read);
    const allowed = all.filter((_, cpu) => isAllowed(cpu));
    // Some containers renumber the CPUs that they show, so that none matches the allowed numbers. Then use all CPUs.
    const usable = allowed.length > 0 ? allowed : all;
    let busy_ms = 0;
    let all_ms = 0;
    for (const { times } of usable) {
      busy_ms += times.user + times.nice + times.sys + times.irq;
      all_ms += times.user + times.nice + times.sys + times.irq + times.idle;
    }
    const limits = new Map([[`${usable.length} CPUs`, { busy_ms, all_ms }]]);
    for (const quota of cpuQuotas(this.#read)) {
      limits.set(`${quota.cpus} ${quota.folder}`, { busy_ms: quota.used_ms, all_ms: quota.cpus * this.#now_ms() });
    }
    return limits;
  }
}
