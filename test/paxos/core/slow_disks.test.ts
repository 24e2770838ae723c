// Checks that a majority elects a leader even on slow disks. Two of three replicas run on a simulated clock. A message
// takes 1 ms, and each test sets the duration of a write.
import test from 'ava';
import { Group } from '../../../src/ts/paxos/core/group.js';
import type { Input } from '../../../src/ts/paxos/core/types.js';
import { configOf, EMPTY } from './probe.js';

const MESSAGE_MS = 1;
const TICK_MS = 20;
const LIMIT_MS = 60_000;

/** Replicas 1 and 2 of a group of three. Replica 3 is down. */
class Pair {
  now_ms = 0;
  readonly #groups: ReadonlyMap<number, Group>;
  readonly #sync_ms: number;
  #scheduled: { readonly at_ms: number; readonly run: () => void }[] = [];
  /**
   * By replica: the number of its latest append that is still waiting for a disk write to start. A disk runs one write
   * at a time, and each write makes all appends that were waiting for it durable.
   */
  readonly #waiting = new Map<number, number>();
  /** The replicas whose disk is busy with a write. */
  readonly #writing = new Set<number>();

  constructor(sync_ms: number, seed: number) {
    this.#sync_ms = sync_ms;
    this.#groups = new Map([1, 2].map((self) => [self, new Group({ ...configOf({}), self, seed }, EMPTY, 0)]));
  }

  /** Runs until one of the two replicas is master. Returns that time, or null after LIMIT_MS. */
  electedAt(): number | null {
    for (; this.now_ms < LIMIT_MS; this.now_ms += 1) {
      const due = this.#scheduled.filter(({ at_ms }) => at_ms <= this.now_ms);
      this.#scheduled = this.#scheduled.filter(({ at_ms }) => at_ms > this.now_ms);
      for (const { run } of due) run();
      if (this.now_ms % TICK_MS === 0) for (const id of this.#groups.keys()) this.#step(id, { type: 'tick' });
      if ([...this.#groups.values()].some((group) => group.isMaster(this.now_ms))) return this.now_ms;
    }
    return null;
  }

  #step(id: number, input: Input): void {
    for (const effect of this.#groups.get(id)?.step(this.now_ms, input) ?? []) {
      if (effect.type === 'send') {
        const { to, message } = effect;
        this.#after(MESSAGE_MS, () => this.#step(to, { type: 'message', from: id, message }));
      } else if (effect.type === 'append') {
        this.#waiting.set(id, effect.append);
        this.#write(id);
      }
    }
  }

  #write(id: number): void {
    const append = this.#waiting.get(id);
    if (append === undefined || this.#writing.has(id)) return;
    this.#waiting.delete(id);
    this.#writing.add(id);
    this.#after(this.#sync_ms, () => {
      this.#writing.delete(id);
      this.#step(id, { type: 'durable', append });
      this.#write(id);
    });
  }

  #after(wait_ms: number, run: () => void): void {
    this.#scheduled.push({ at_ms: this.now_ms + wait_ms, run });
  }
}

for (const sync_ms of [1, 70, 200, 600]) {
  test(`elects a leader when a write takes ${sync_ms} ms`, (t) => {
    for (let seed = 1; seed <= 30; seed += 1) t.not(new Pair(sync_ms, seed).electedAt(), null, `seed ${seed}`);
  });
}
