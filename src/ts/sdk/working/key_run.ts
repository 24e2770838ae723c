import type { PhxQueueError } from '../base/errors.js';
import type { Lease } from '../leases/lease.js';
import type { DeadLetters } from './dead_letters.js';
import type { Delivery, HandlerRunner, Sequence } from './handler_runner.js';
import type { Held } from './lease_keeper.js';

/** What a `KeyRun` needs of its worker. */
export interface RunHost<Body> {
  readonly runner: HandlerRunner<Body>;
  /** Set if the worker has an `onDeadLetter`. */
  readonly dead_letters: DeadLetters<Body> | undefined;
  readonly is_closing: boolean;
  /** Reports that a message needs no slot any more. Its settlement is in progress. */
  onSettling(held: Held): void;
  /** Reports that such a settlement has ended. */
  onSettled(held: Held): void;
}

/** Handles the messages of one key up to the first failure, and gives the rest back. A plain message needs no promise. */
export class KeyRun<Body> implements Sequence<Body> {
  readonly #host: RunHost<Body>;
  readonly #helds: readonly Held[];
  readonly #onEnd: (() => void) | undefined;
  #next = 0;
  #unsettled: number;
  #may_continue = true;
  /** The latest message that a handler has seen. */
  #previous: Lease | undefined;

  /** `onEnd` is called once all messages are settled. */
  constructor(host: RunHost<Body>, helds: readonly Held[], onEnd?: () => void) {
    this.#host = host;
    this.#helds = helds;
    this.#unsettled = helds.length;
    this.#onEnd = onEnd;
  }

  get is_wanted(): boolean {
    return this.#may_continue && !this.#host.is_closing;
  }

  /** Passes the next message to the handler, or gives back all that remain. */
  continue(): void {
    for (let held = this.#helds[this.#next]; held !== undefined; held = this.#helds[this.#next]) {
      this.#next += 1;
      // A message that was nacked in the batch of an earlier one starts no handler, and may need `onDeadLetter`.
      if (this.is_wanted || held.lease.nack !== undefined) {
        this.#host.runner.run(held, this);
        return;
      }
      void this.giveBack(held);
    }
  }

  onHandled(held: Held, delivery: Delivery<Body> | undefined): void {
    const { lease } = held;
    // The later messages of one that is set aside have given up their slots.
    const is_aside = this.#host.runner.keeper.isAside(held);
    this.#may_continue &&= lease.settlement === 'ack' && lease.abort_reason === undefined && !is_aside;
    if (delivery === undefined) void this.giveBack(held);
    else {
      this.#previous = lease;
      lease.beginToFinish('release');
      this.#host.onSettling(held);
      lease.whenSettled((error) => this.#onSettled(held, error, delivery));
    }
    this.continue();
  }

  /**
   * Releases a message that no handler has seen. The release must not overtake the nack before it, and fails harmlessly
   * if the nack has withdrawn the message.
   */
  async giveBack(held: Held): Promise<void> {
    const previous = this.#previous;
    this.#host.onSettling(held);
    if (previous !== undefined) await new Promise((resolve) => previous.whenSettled(resolve));
    await held.lease.releaseUnstarted().catch(() => {
      this.#may_continue = false;
    });
    this.#onSettled(held, undefined, undefined);
  }

  #onSettled(held: Held, error: PhxQueueError | undefined, delivery: Delivery<Body> | undefined): void {
    if (error !== undefined) {
      this.#may_continue = false;
      this.#host.runner.report(error, delivery);
    } else if (this.#host.dead_letters !== undefined && delivery?.held.lease.settlement === 'nack') {
      // The message stays unsettled meanwhile, so `close` waits for the hook, and slow hooks slow the worker down.
      void this.#host.dead_letters.notify(delivery).then(this.#onSettled.bind(this, held, undefined, undefined));
      return;
    }
    this.#host.onSettled(held);
    this.#unsettled -= 1;
    if (this.#unsettled === 0) this.#onEnd?.();
  }
}
