import { crc32 } from 'node:zlib';
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { type Configuration, Members } from '../../../src/ts/paxos/core/members.js';
import type { Restored } from '../../../src/ts/paxos/core/state.js';
import type { AcceptedEntry, LogWrite, Snapshot } from '../../../src/ts/paxos/core/types.js';
import { membershipOf } from '../../../src/ts/paxos/core/value.js';
import type { Random } from '../../support/random.js';
import type { Timeline } from '../replica/timeline.js';

interface Pending {
  readonly append: number;
  readonly writes: readonly LogWrite[];
}

/** The latency of one simulated disk. */
export interface DiskFaults {
  readonly sync_mean_ms: number;
  /** Probability of a sync that takes a hundred times as long. */
  readonly stall: number;
}

/**
 * A simulated log that begins with a checkpoint. Appends become durable in order, after a delay. A crash keeps a random
 * prefix of the unsynced appends.
 */
export class SimDisk {
  readonly #timeline: Timeline;
  readonly #random: Random;
  readonly #faults: DiskFaults;
  readonly #entries = new Map<number, AcceptedEntry>();
  #base: Snapshot;
  #promised = NO_BALLOT;
  #longest_grant_ms = 0;
  #chosen_through = 0;
  #pending: Pending[] = [];
  #syncing = 0;
  /** Incremented on each crash, so that a sync that began before the crash never completes. */
  #epoch = 0;

  constructor(timeline: Timeline, random: Random, faults: DiskFaults, initial: Configuration) {
    this.#timeline = timeline;
    this.#random = random;
    this.#faults = faults;
    // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
    this.#base = { through: 0, chain: 0, configurations: [initial], retained_from: 1 };
  }

  /** The checkpoint at the start of the log, which is also sent to lagging peers. */
  get base(): Snapshot {
    return this.#base;
  }

  /**
   * A restarted replica waits for the lease length that is stored on its disk before it votes. This is the shortest
   * length that it could read there, whichever pending writes survive a crash.
   */
  get assured_grant_ms(): number {
    let shortest_ms = this.#longest_grant_ms;
    for (const { writes } of this.#pending) {
      for (const write of writes)
        if (write.type === 'longest_grant') shortest_ms = Math.min(shortest_ms, write.lease_ms);
    }
    return shortest_ms;
  }

  /** Group commit: the appends that are queued when a sync starts become durable when it ends. */
  append(append: number, writes: readonly LogWrite[], durable: (append: number) => void): void {
    this.#pending.push({ append, writes });
    if (this.#syncing === 0) this.#sync(durable);
  }

  /** Simulates a crash: a random prefix of the unsynced appends survives. */
  crash(): void {
    this.#epoch += 1;
    this.#syncing = 0;
    const kept = this.#random.integer(0, this.#pending.length);
    for (const { writes } of this.#pending.slice(0, kept)) this.#store(writes);
    this.#pending = [];
  }

  /** Installs a checkpoint, local or from a peer, and deletes the entries that it covers. */
  rebase(base: Snapshot): void {
    this.#base = base;
    this.#chosen_through = Math.max(this.#chosen_through, base.through);
    for (const instance of [...this.#entries.keys()]) if (instance <= base.through) this.#entries.delete(instance);
  }

  /** Erases the disk. */
  wipe(initial: Configuration): void {
    this.#entries.clear();
    this.#base = { through: 0, chain: 0, configurations: [initial], retained_from: 1 };
    this.#promised = NO_BALLOT;
    this.#longest_grant_ms = 0;
    this.#chosen_through = 0;
  }

  /** Recovers the state for a restart. Calls `apply` for each value that the log shows to be chosen. */
  restore(apply: (entry: AcceptedEntry) => void): Restored {
    const members = new Members(0, this.#base.configurations);
    let { through, chain } = this.#base;
    for (let entry = this.#entries.get(through + 1); entry !== undefined && through < this.#chosen_through; ) {
      through += 1;
      apply(entry);
      chain = crc32(entry.value, chain);
      const membership = membershipOf(entry.value);
      if (membership !== null) members.learn(through, membership);
      members.forget(through);
      entry = this.#entries.get(through + 1);
    }
    return {
      promised: this.#promised,
      longest_grant_ms: this.#longest_grant_ms,
      chosen_through: through,
      chain,
      configurations: members.list,
      entries: [...this.#entries.values()].filter(({ instance }) => instance > through),
      retained_from: this.#base.through + 1,
    };
  }

  /** Reads entries to serve a fetch. */
  range(from: number, through: number, count_max: number): AcceptedEntry[] {
    const found: AcceptedEntry[] = [];
    for (let instance = from; instance <= through && found.length < count_max; instance += 1) {
      const entry = this.#entries.get(instance);
      if (entry === undefined) throw new Error(`applied instance ${instance} is not on disk`);
      found.push(entry);
    }
    return found;
  }

  #sync(durable: (append: number) => void): void {
    const epoch = this.#epoch;
    const count = this.#pending.length;
    this.#syncing = count;
    const { sync_mean_ms, stall } = this.#faults;
    const delay_ms = this.#random.wait(sync_mean_ms) * (this.#random.chance(stall) ? 100 : 1);
    this.#timeline.after(delay_ms, () => {
      if (epoch !== this.#epoch) return;
      const done = this.#pending.splice(0, count);
      for (const { writes } of done) this.#store(writes);
      this.#syncing = 0;
      if (this.#pending.length > 0) this.#sync(durable);
      const last = done.at(-1);
      if (last !== undefined) durable(last.append);
    });
  }

  #store(writes: readonly LogWrite[]): void {
    for (const write of writes) {
      if (write.type === 'promise') {
        this.#promised = write.ballot;
      } else if (write.type === 'longest_grant') {
        this.#longest_grant_ms = write.lease_ms;
      } else {
        const { instance, ballot, value } = write;
        if (instance > this.#base.through) this.#entries.set(instance, { instance, ballot, value });
        this.#chosen_through = Math.max(this.#chosen_through, write.chosen_through);
      }
    }
  }
}
