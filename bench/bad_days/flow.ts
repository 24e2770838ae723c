/** Sends numbered messages to one queue, and records what becomes of them. */
import { setTimeout as delay } from 'node:timers/promises';
import { type MessageOptions, PhxQueueError, type Queue } from '../../src/ts/client.js';
import { Ledger } from './ledger.js';
import { Timeline } from './timeline.js';
import { waitFor } from './waiting.js';

/** The sends of one step share a request. With smaller steps, commits alone would use up the CPU of a small machine. */
const STEP_MS = 20;
/** An open loop that is later than this skips its steps, which shows in the offered rate. */
const LATE_MS_MAX = 1_000;

/** How a send has ended. */
export type SendOutcome = { readonly id: string } | { readonly code: string; readonly is_unknown: boolean };

/** Converts the error of a send. */
export function failureOf(error: unknown): SendOutcome {
  if (error instanceof PhxQueueError) return { code: error.code, is_unknown: error.outcomeUnknown };
  return { code: String(error), is_unknown: true };
}

/** The messages of a flow. */
export interface Shape {
  readonly keys: number;
  readonly body_bytes: number;
}

/** The traffic of one queue. A body is the message's number, padded with spaces. */
export class Flow {
  readonly queue: Queue<string>;
  readonly ledger: Ledger;
  readonly timeline: Timeline;
  /** The failed sends by their code. */
  readonly failures = new Map<string, number>();
  /** The rate of `offer`, which may change at any time. */
  rate_per_s = 0;
  confirmed = 0;
  failed = 0;
  unknown = 0;
  handled = 0;
  /** When the latest of the failed sends was due. */
  last_failed_s = 0;
  last_handled_s = 0;
  onConfirmed: ((latency_ms: number) => void) | undefined;
  readonly #body_bytes: number;
  readonly #now: () => number;
  #is_stopped = false;

  /** `now` returns the seconds since the start. */
  constructor(queue: Queue<string>, { keys, body_bytes }: Shape, now: () => number) {
    this.queue = queue;
    this.ledger = new Ledger(keys);
    this.timeline = new Timeline(now);
    this.#body_bytes = body_bytes;
    this.#now = now;
  }

  /** Sends the next message, and resolves once its outcome is recorded. */
  send(due_s = this.#now(), options?: MessageOptions): Promise<void> {
    const number = this.ledger.add();
    this.timeline.count('offered');
    return this.queue
      .send(String(number).padEnd(this.#body_bytes), { key: this.ledger.keyOf(number), ...options })
      .then(
        ({ id }) => this.recordOutcome(number, { id }, due_s),
        (error: unknown) => this.recordOutcome(number, failureOf(error), due_s),
      );
  }

  /** Starts an open loop, which runs until `stop`. */
  offer(rate_per_s: number): void {
    this.rate_per_s = rate_per_s;
    void this.#runOpenLoop();
  }

  /** Sends in a closed loop, until there are `count` more messages or `stop` is called. */
  async fill(count: number, window: number): Promise<void> {
    const goal = this.ledger.count + count;
    const run = async (): Promise<void> => {
      while (this.ledger.count < goal && !this.#is_stopped) {
        const failed = this.failed;
        await this.send();
        // A loop of immediate refusals would never yield to the event loop.
        if (this.failed > failed) await delay(STEP_MS);
      }
    };
    await Promise.all(Array.from({ length: window }, run));
  }

  stop(): void {
    this.#is_stopped = true;
  }

  /** Resolves once every send has its outcome, and the queue has nothing left but dead letters. */
  async drained(): Promise<void> {
    await waitFor('the outcomes of all sends', () => this.confirmed + this.failed === this.ledger.count);
    const isEmpty = async (): Promise<boolean> =>
      (await this.queue.info()).groups.every(
        ({ ready, inFlight, delayed }) => ready === 0 && inFlight === 0 && delayed === 0,
      );
    await waitFor(`the workers to empty the queue ${this.queue.name}`, isEmpty, 500);
  }

  /** Records the dead letters, and returns their numbers. */
  async deadLetters(): Promise<number[]> {
    const numbers: number[] = [];
    for await (const { body, id } of this.queue.deadLetters()) {
      const number = Number.parseInt(body, 10);
      this.ledger.find(number, id);
      numbers.push(number);
    }
    return numbers;
  }

  recordOutcome(number: number, outcome: SendOutcome, due_s = this.#now()): void {
    if ('id' in outcome) {
      const latency_ms = 1_000 * (this.#now() - due_s);
      this.confirmed += 1;
      this.ledger.confirm(number, outcome.id);
      this.timeline.count('confirmed', latency_ms);
      this.onConfirmed?.(latency_ms);
      return;
    }
    this.failed += 1;
    this.failures.set(outcome.code, (this.failures.get(outcome.code) ?? 0) + 1);
    this.last_failed_s = Math.max(this.last_failed_s, due_s);
    this.timeline.count('failed');
    if (outcome.is_unknown) this.unknown += 1;
    else this.ledger.reject(number);
  }

  recordHandled(number: number, id: string): void {
    if (!this.ledger.handle(number, id)) return;
    this.handled += 1;
    this.last_handled_s = this.#now();
    this.timeline.count('handled');
  }

  async #runOpenLoop(): Promise<void> {
    let [due_s, owed] = [this.#now(), 0];
    while (!this.#is_stopped) {
      const now_s = this.#now();
      for (due_s = Math.max(due_s, now_s - LATE_MS_MAX / 1_000); due_s <= now_s; due_s += STEP_MS / 1_000) {
        for (owed += (this.rate_per_s * STEP_MS) / 1_000; owed >= 1; owed -= 1) void this.send(due_s);
      }
      await delay(Math.max(1, Math.ceil(1_000 * (due_s - this.#now()))));
    }
  }
}
