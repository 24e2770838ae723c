import type { Environment } from '../../common/time/environment.js';
import type { QueueTarget } from '../../protocol/messages.js';
import { BATCH_MESSAGES_MAX, checkBatch, checkKey } from '../../protocol/queues/limits.js';
import { smallest } from '../shared/smallest.js';

/** How long a worker counts after a client has reported it. */
const WORKER_KEEP_MS = 30_000;
/** Maximum number of workers that a replica remembers. It forgets those that were reported longest ago. */
const WORKERS_MAX = 100_000;

/** A group in one partition. */
type GroupKey = Pick<QueueTarget, 'queue_uid' | 'queue_id' | 'group_id'>;

/** The workers that clients have reported recently. Only the master's memory has them, so a failover resets them. */
export class Workers {
  readonly #environment: Pick<Environment, 'monotonic_ms'>;
  /** By group and name. The entry that expires next comes first. */
  readonly #entries = new Map<string, { readonly group: string; readonly name: string; readonly until_ms: number }>();
  /** By group. */
  readonly #names = new Map<string, Set<string>>();

  constructor(environment: Pick<Environment, 'monotonic_ms'>) {
    this.#environment = environment;
  }

  /** Records the names of some workers of a group. Throws QueueError. */
  report(target: GroupKey, names: readonly string[]): void {
    checkBatch(names.length);
    for (const name of names) checkKey('worker', name);
    const group = textOf(target);
    const until_ms = this.#environment.monotonic_ms() + WORKER_KEEP_MS;
    for (const name of names) {
      const key = `${group}/${name}`;
      if (!this.#entries.delete(key)) this.#names.set(group, (this.#names.get(group) ?? new Set<string>()).add(name));
      this.#entries.set(key, { group, name, until_ms });
    }
    this.#expire();
  }

  /** The number of workers of a group. */
  count(target: GroupKey): number {
    this.#expire();
    return this.#names.get(textOf(target))?.size ?? 0;
  }

  /** The first 1,000 names of the workers of a group. */
  names(target: GroupKey): string[] {
    this.#expire();
    return smallest(this.#names.get(textOf(target)) ?? [], BATCH_MESSAGES_MAX);
  }

  #expire(): void {
    const now_ms = this.#environment.monotonic_ms();
    for (const [key, { group, name, until_ms }] of this.#entries) {
      if (until_ms > now_ms && this.#entries.size <= WORKERS_MAX) return;
      this.#entries.delete(key);
      const names = this.#names.get(group);
      if (names?.delete(name) && names.size === 0) this.#names.delete(group);
    }
  }
}

function textOf({ queue_uid, queue_id, group_id }: GroupKey): string {
  return `${queue_uid}/${queue_id}/${group_id}`;
}
