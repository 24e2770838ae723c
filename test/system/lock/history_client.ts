import { setTimeout as delay } from 'node:timers/promises';
import type { LockCalls, WriteResult } from '../../../src/ts/lock_client/lock_calls.js';
import { LockError } from '../../../src/ts/lock_client/lock_error.js';
import { UINT64_MAX } from '../../../src/ts/protocol/limits.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import type { HoldingPeriod } from '../../lock/holders.js';
import type { Answer, Event, Operation } from '../../lock/linearizability.js';
import { Random } from '../../support/random.js';
import { SEED } from '../../support/seeded.js';

const LEASE_MS = 600;
const FOREVER = UINT64_MAX;
const ANY_VERSION = UINT64_MAX;
const TIMEOUT_MS = 1_500;
const PAUSE_MS = 3;
const HOLD_MS_MAX = 2 * LEASE_MS;
/** The fraction of acquired locks that the client releases. The rest expire. */
const RELEASES = 0.7;

/** Runs random operations on values and locks, and records each call, its timing and its response. */
export class HistoryClient {
  readonly #calls: LockCalls;
  readonly #self: number;
  readonly #keys: number;
  readonly #reads_only: boolean;
  readonly #histories = new Map<string, Event[]>();
  readonly #periods = new Map<string, HoldingPeriod[]>();
  readonly #random: Random;
  #values = 0;

  /**
   * A `reads_only` client sends no write, whose failure would send it to the new master. It keeps asking a deposed
   * master, and so detects whether that replica serves stale reads.
   */
  constructor(calls: LockCalls, self: number, keys: number, reads_only: boolean) {
    this.#calls = calls;
    this.#self = self;
    this.#random = new Random(SEED + self);
    this.#keys = keys;
    this.#reads_only = reads_only;
  }

  history(key: string): readonly Event[] {
    return this.#histories.get(key) ?? [];
  }

  holdingPeriods(key: string): readonly HoldingPeriod[] {
    return this.#periods.get(key) ?? [];
  }

  /** Runs operations until the signal is aborted. */
  async run(signal: AbortSignal): Promise<void> {
    const known = new Map<string, bigint>();
    while (!signal.aborted) {
      const key = Math.floor(this.#random.next() * this.#keys);
      if (this.#reads_only) await this.#get(`value ${key}`);
      else if (this.#random.next() < 0.3) await this.#lock(`lock ${key}`);
      else await this.#value(`value ${key}`, known);
      await delay(PAUSE_MS);
    }
  }

  async #value(key: string, known: Map<string, bigint>): Promise<void> {
    const choice = this.#random.next();
    const expected = known.get(key) ?? 0n;
    let answer: Answer | null;
    if (choice < 0.5) answer = await this.#get(key);
    else if (choice < 0.8) answer = await this.#set(key, expected);
    else if (choice < 0.9) answer = await this.#set(key, null);
    else answer = await this.#delete(key, expected);
    if (answer !== null && 'version' in answer) known.set(key, answer.version);
    else known.delete(key);
  }

  async #lock(key: string): Promise<void> {
    const value = this.#newValue();
    const operation = { type: 'acquire', value, lease_ms: LEASE_MS } as const;
    const info = { lock_key: key, version: 0n, client_id: value, lease_time_ms: BigInt(LEASE_MS) };
    const called_ms = performance.now();
    const acquire = async (): Promise<Answer> =>
      writeAnswer(await this.#calls.acquireLock(info, { timeout_ms: TIMEOUT_MS }));
    const answer = await this.#record(key, operation, acquire);
    if (answer?.type !== 'written') return;
    const answered_ms = performance.now();
    const { version: token } = answer;
    const releases = this.#random.next() < RELEASES;
    if (releases) await delay(this.#random.next() * HOLD_MS_MAX);
    const released_ms = releases ? performance.now() : Number.POSITIVE_INFINITY;
    const periods = this.#periods.get(key) ?? [];
    this.#periods.set(key, [...periods, { token, called_ms, answered_ms, lease_ms: LEASE_MS, released_ms }]);
    if (!releases) return;
    const release = { ...info, version: token, lease_time_ms: 0n };
    await this.#record(key, { type: 'delete', expected: token }, async () =>
      writeAnswer(await this.#calls.acquireLock(release, { timeout_ms: TIMEOUT_MS })),
    );
  }

  #get(key: string): Promise<Answer | null> {
    return this.#record(key, { type: 'get' }, async () => {
      const found = await this.#calls.getString(key, { timeout_ms: TIMEOUT_MS });
      if (found === null) return { type: 'missing' };
      return { type: 'found', value: Buffer.from(found.value).toString(), version: found.version };
    });
  }

  #set(key: string, expected: bigint | null): Promise<Answer | null> {
    const value = this.#newValue();
    const info = { key, value: Buffer.from(value), version: expected ?? ANY_VERSION, lease_time_ms: FOREVER };
    return this.#record(key, { type: 'set', value, expected }, async () =>
      writeAnswer(await this.#calls.setString(info, { timeout_ms: TIMEOUT_MS })),
    );
  }

  #delete(key: string, expected: bigint): Promise<Answer | null> {
    return this.#record(key, { type: 'delete', expected }, async () =>
      writeAnswer(await this.#calls.deleteString(key, expected, { timeout_ms: TIMEOUT_MS })),
    );
  }

  #newValue(): string {
    this.#values += 1;
    return `${this.#self}-${this.#values}`;
  }

  /** Runs a call and records it. Failed reads, and writes that certainly had no effect, are not recorded. */
  async #record(key: string, operation: Operation, call: () => Promise<Answer>): Promise<Answer | null> {
    const history = this.#histories.get(key) ?? [];
    this.#histories.set(key, history);
    const called_ms = performance.now();
    try {
      const answer = await call();
      history.push({ operation, called_ms, answer, answered_ms: performance.now() });
      return answer;
    } catch (error) {
      if (!(error instanceof LockError)) throw error;
      const written = operation.type !== 'get' && error.outcome_unknown;
      if (written) history.push({ operation, called_ms, answer: null, answered_ms: Number.POSITIVE_INFINITY });
      return null;
    }
  }
}

function writeAnswer({ ret, version }: WriteResult): Answer {
  return ret === RetCode.OK ? { type: 'written', version } : { type: 'refused' };
}
