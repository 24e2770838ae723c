/** Counts the master changes of a cluster from the outside, in the same way for every release. */
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { ballotFrom, replicaOf, roundOf } from '../../src/ts/paxos/core/ballot.js';

const SAMPLE_MS = 250;

/** The part of `/status` that is read here. */
interface Status {
  readonly groups: readonly { readonly group: number; readonly role: string; readonly ballot: number }[];
}

/** Samples `/status` of all stores and lock servers. */
export class MasterCounter {
  readonly #cluster: LocalCluster;
  /** The highest ballot that a leader has reported, by service and Paxos group. */
  readonly #ballots = new Map<string, number>();
  readonly #changes = { store: 0, lock: 0 };
  #election_rounds = 0;

  constructor(cluster: LocalCluster) {
    this.#cluster = cluster;
  }

  /** Samples every server once. The first leader seen in a group is not a change. */
  async sample(): Promise<void> {
    const cluster = this.#cluster;
    await Promise.all([
      ...cluster.stores.map((_, index) => this.#read('store', cluster.storeUrl(index, '/status'))),
      ...cluster.locks.map((_, index) => this.#read('lock', cluster.lockUrl(index, '/status'))),
    ]);
  }

  /** Samples until `until_ms`, by `performance.now()`. */
  async sampleUntil(until_ms: number): Promise<void> {
    while (performance.now() < until_ms) {
      await delay(SAMPLE_MS);
      await this.sample();
    }
  }

  /** The counts so far. Sampling can miss a short-lived master, but later ballots still include its election round. */
  async metrics(): Promise<Record<string, number>> {
    const logs = await Promise.all(this.#cluster.stores.map((_, index) => this.#cluster.storeLog(index)));
    return {
      store_master_changes: this.#changes.store,
      lock_master_changes: this.#changes.lock,
      election_rounds: this.#election_rounds,
      store_clock_jumps: logs.join('').split('the wall clock jumped').length - 1,
    };
  }

  async #read(service: 'store' | 'lock', url: string): Promise<void> {
    // A starved server may close an idle connection just as it is reused. The next sample makes up for it.
    const text = await fetch(url)
      .then((response) => response.text())
      .catch(() => null);
    if (text === null) return;
    const { groups }: Status = JSON.parse(text);
    for (const { group, role, ballot } of groups) {
      const key = `${service} ${group}`;
      const before = this.#ballots.get(key) ?? ballot;
      if (role !== 'leader' || ballot < before) continue;
      this.#ballots.set(key, ballot);
      this.#election_rounds += roundOf(ballotFrom(ballot)) - roundOf(ballotFrom(before));
      if (replicaOf(ballotFrom(ballot)) !== replicaOf(ballotFrom(before))) this.#changes[service] += 1;
    }
  }
}
