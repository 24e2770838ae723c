// Checks that a majority elects and commits on slow disks. Two of three replicas run on a simulated clock. A message
// takes 1 ms, and each test sets the duration of a write.
import test from 'ava';
import { Group } from '../../../src/ts/paxos/core/group.js';
import type { CoreOptions, Input } from '../../../src/ts/paxos/core/types.js';
import { configOf, EMPTY } from './probe.js';

const MESSAGE_MS = 1;
const TICK_MS = 20;
const LIMIT_MS = 60_000;
const PROPOSE_TIMEOUT_MS = 1_500;

/** Replicas 1 and 2 of a group of three. Replica 3 is down. */
class Pair {
  now_ms = 0;
  readonly #groups: ReadonlyMap<number, Group>;
  /** The duration of a write on each replica. */
  syncMs: (id: number) => number;
  #outcome: string | undefined;
  #proposals = 0;
  #scheduled: { readonly at_ms: number; readonly run: () => void }[] = [];
  /**
   * By replica: the number of its latest append that is still waiting for a disk write to start. A disk runs one write
   * at a time, and each write makes all appends that were waiting for it durable.
   */
  readonly #waiting = new Map<number, number>();
  /** The replicas whose disk is busy with a write. */
  readonly #writing = new Set<number>();

  constructor(sync_ms: number, seed: number, options: Partial<CoreOptions> = {}) {
    this.syncMs = () => sync_ms;
    this.#groups = new Map([1, 2].map((self) => [self, new Group({ ...configOf(options), self, seed }, EMPTY, 0)]));
  }

  /** Runs until one of the two replicas is master. Returns that time, or null after LIMIT_MS. */
  electedAt(): number | null {
    return this.runUntil(() => this.master !== undefined);
  }

  get master(): number | undefined {
    return [...this.#groups].find(([, group]) => group.isMaster(this.now_ms))?.[0];
  }

  /** Proposes a command on the master, and returns "applied" or the reason of its refusal. */
  propose(): string | undefined {
    this.#outcome = undefined;
    this.#proposals += 1;
    const deadline_ms = this.now_ms + PROPOSE_TIMEOUT_MS;
    const proposal = { id: this.#proposals, parts: [Buffer.from('a')], bytes: 1, deadline_ms };
    this.#step(this.master ?? 0, { type: 'propose', proposal });
    this.#step(this.master ?? 0, { type: 'flush' });
    this.runUntil(() => this.#outcome !== undefined);
    return this.#outcome;
  }

  /** Returns the time at which `isDone` first holds, or null after LIMIT_MS. */
  runUntil(isDone: () => boolean): number | null {
    for (; this.now_ms < LIMIT_MS; this.now_ms += 1) {
      const due = this.#scheduled.filter(({ at_ms }) => at_ms <= this.now_ms);
      this.#scheduled = this.#scheduled.filter(({ at_ms }) => at_ms > this.now_ms);
      for (const { run } of due) run();
      if (this.now_ms % TICK_MS === 0) for (const id of this.#groups.keys()) this.#step(id, { type: 'tick' });
      if (isDone()) return this.now_ms;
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
      } else if (effect.type === 'refuse') {
        this.#outcome = effect.reason;
      } else if (effect.type === 'apply' && effect.proposals?.includes(this.#proposals)) {
        this.#outcome = 'applied';
      }
    }
  }

  #write(id: number): void {
    const append = this.#waiting.get(id);
    if (append === undefined || this.#writing.has(id)) return;
    this.#waiting.delete(id);
    this.#writing.add(id);
    this.#after(this.syncMs(id), () => {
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

/** Returns a pair whose follower has begun to need longer for a write than a proposal has. */
function withSlowFollower(sync_ms: number, options: Partial<CoreOptions> = {}): Pair {
  const pair = new Pair(1, 1, options);
  pair.electedAt();
  const { master } = pair;
  pair.syncMs = (id) => (id === master ? 1 : sync_ms);
  return pair;
}

test('only the first proposal times out when the only follower needs 2 s for a write', (t) => {
  const pair = withSlowFollower(2_000);
  const outcomes = Array.from({ length: 4 }, () => pair.propose());
  t.deepEqual(outcomes, ['PROPOSE_TIMEOUT', 'applied', 'applied', 'applied']);
});

test('proposals lose their extra time after a period without timeouts', (t) => {
  const pair = withSlowFollower(2_000);
  pair.propose();
  pair.runUntil(() => pair.now_ms > 40_000);
  t.is(pair.propose(), 'PROPOSE_TIMEOUT');
});

test('the extra time of proposals is bounded', (t) => {
  const pair = withSlowFollower(8_000);
  pair.propose();
  pair.runUntil(() => pair.now_ms > 10_000);
  t.is(pair.propose(), 'PROPOSE_TIMEOUT');
});

test('proposals get no extra time if the lease is fixed', (t) => {
  const pair = withSlowFollower(2_000, { lease_max_ms: 0 });
  pair.propose();
  t.is(pair.propose(), 'PROPOSE_TIMEOUT');
});
