/** One order of the matrix: the means to disturb it, and the verdict on its ledger. */
import { PhxQueueError, type Queue } from '../../../../../src/ts/client.js';
import { until } from '../../../../support/waiting.js';
import { type Gate, Ledger, STEPS } from './providers.js';

const POLL_MS = 100;

/** `unjudged` means that the order has not reached the point at which its case disturbs it. */
export type Verdict = 'right' | 'wrong' | 'redrive does nothing' | 'unjudged';

/** What the orders of one run share. */
export interface Shop {
  readonly queue: Queue<string>;
  readonly ledgers: Map<string, Ledger>;
  /** Throws if the worker has ended by itself. */
  checkWorker(): void;
}

/** An order, whose number is the name of its case. */
export class Order {
  readonly name: string;
  readonly ledger = new Ledger();
  /** The outcome at which it has last come to rest, or `dead`. */
  end = '';
  readonly #shop: Shop;
  #id = '';
  #has_missed_gate = false;

  constructor(shop: Shop, name: string) {
    this.#shop = shop;
    this.name = name;
    shop.ledgers.set(name, this.ledger);
  }

  async send(delayMs = 0): Promise<void> {
    this.#id = (await this.#shop.queue.send(this.name, { delayMs })).id;
  }

  async cancel(): Promise<void> {
    await this.#shop.queue.abort(this.#id).catch((error: unknown) => {
      if (!(error instanceof PhxQueueError && error.code === 'message_finished')) throw error;
    });
  }

  async redrive(fromStep?: string): Promise<void> {
    await this.#shop.queue.redriveDeadLetters({ ids: [this.#id] }, fromStep === undefined ? {} : { fromStep });
  }

  /** Resolves once the order has ended or is a dead letter. */
  rest(): Promise<void> {
    return until(`"${this.name}" is at rest`, () => this.#isAtRest(), POLL_MS);
  }

  /** Resolves once a call has stopped at the gate, or the order is at rest without that. */
  async reach(gate: Gate): Promise<void> {
    await until(`"${this.name}" has reached its gate`, () => gate.is_reached || this.#isAtRest(), POLL_MS);
    this.#has_missed_gate = !gate.is_reached;
  }

  /**
   * Resolves once the worker has handled another order that became due a second from now. A worker learns of an abort
   * within that time, so one that undoes without waiting for its running action has done so by then.
   */
  async letWorkerReact(): Promise<void> {
    const later = new Order(this.#shop, `after ${this.name}`);
    await later.send(1_000);
    await later.rest();
  }

  /** An acknowledged order has each effect once, and any other has none. */
  get verdict(): Verdict {
    const expected = this.end === 'acknowledged' ? 1 : 0;
    if (STEPS.some((step) => this.ledger.countLive(step) !== expected)) return 'wrong';
    if (this.#has_missed_gate) return 'unjudged';
    // A redrive that finds unfinished undos may just finish them.
    const must_end = this.name.includes('redrive') && !this.name.includes('refund down');
    return must_end && this.end === 'dead' ? 'redrive does nothing' : 'right';
  }

  async #isAtRest(): Promise<boolean> {
    this.#shop.checkWorker();
    const [status] = (await this.#shop.queue.get(this.#id)).groups;
    this.end = status?.state === 'dead' ? 'dead' : (status?.outcome ?? '');
    return status?.state === 'dead' || status?.state === 'settled';
  }
}
