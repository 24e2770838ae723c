/** The rules for a queue with one sender, and one consumer that holds at most one message of each key. */
import assert from 'node:assert/strict';
import type { SentMessage } from '../../../../src/ts/client.js';

const BODY_BYTES = 100;
/** Sends with an unknown outcome stay in memory until their key has a later delivery. */
const TRACKED_MAX = 1_000_000;

/** What the sender was told. `refused` is a failure with a known outcome. */
export type Outcome = Pick<SentMessage, 'id'> | 'refused' | 'unknown';

/** A message as the consumer sees it. */
export interface Received {
  readonly id: string;
  readonly key: string | undefined;
  readonly body: string;
}

/** One send. Its outcome and its delivery may come in either order. */
export interface Tracked {
  readonly number: number;
  readonly key: string;
  readonly body: string;
  outcome?: Outcome;
  delivered_id?: string;
  /** The number of the later message of its key that was delivered in its place. */
  overtaken_by?: number;
  is_acknowledged?: boolean;
}

/**
 * Checks every message, and forgets it once its key has a later delivery. Each method throws if an observation
 * contradicts an earlier one.
 */
export class Tracker {
  /** The outcomes of the sends, and the first and further deliveries. */
  readonly counts = { confirmed: 0, refused: 0, unknown: 0, delivered: 0, redelivered: 0 };
  readonly #keys: number;
  /** The messages that may still get their first delivery, by number. */
  readonly #expected = new Map<number, Tracked>();
  readonly #last_delivered = new Map<string | undefined, Tracked>();
  /** The messages that await their outcome, or are confirmed and await their delivery. */
  readonly #outstanding = new Set<Tracked>();
  #next = 0;

  constructor(keys: number) {
    this.#keys = keys;
  }

  /** The number of messages that await their outcome, or are confirmed and await their delivery. */
  get outstanding(): number {
    return this.#outstanding.size;
  }

  /** The number of messages that are kept to check later deliveries. */
  get size(): number {
    return this.#expected.size + this.#last_delivered.size;
  }

  /** Returns the next message to send. The keys take turns. */
  next(): Tracked {
    assert(this.size < TRACKED_MAX, `${TRACKED_MAX} messages await their delivery`);
    const number = this.#next++;
    const send = { number, key: `key-${number % this.#keys}`, body: ''.padEnd(BODY_BYTES, `${number} `) };
    this.#expected.set(number, send);
    this.#outstanding.add(send);
    return send;
  }

  /** Records the outcome of a send. */
  settle(send: Tracked, outcome: Outcome): void {
    send.outcome = outcome;
    this.counts[typeof outcome === 'string' ? outcome : 'confirmed'] += 1;
    if (outcome === 'refused') this.#expected.delete(send.number);
    this.#compare(send);
  }

  /** Checks a delivery whose request began after all earlier acks had ended. */
  deliver({ id, key, body }: Received): void {
    const number = Number.parseInt(body, 10);
    const last = this.#last_delivered.get(key);
    const last_number = last?.number ?? -1;
    assert(number < this.#next, `${id} was never sent: ${body}`);
    assert(number >= last_number, `message ${number} is repeated or reordered: it came after ${last_number}`);
    const send = number === last_number ? last : this.#expected.get(number);
    assert(send !== undefined, `message ${number} is stored, although its send was refused`);
    assert(send.key === key && send.body === body, `message ${number} is damaged: ${key} has ${body}`);
    send.delivered_id ??= id;
    assert(send.delivered_id === id, `message ${number} is stored twice: as ${send.delivered_id} and as ${id}`);
    assert(!send.is_acknowledged, `message ${number} was delivered after its confirmed ack`);
    this.counts[send === last ? 'redelivered' : 'delivered'] += 1;
    this.#last_delivered.set(key, send);
    for (let at = number; at > last_number; at -= this.#keys) {
      const reached = this.#expected.get(at);
      if (reached === undefined) continue;
      if (reached !== send) reached.overtaken_by = number;
      this.#expected.delete(at);
      this.#compare(reached);
    }
  }

  /** Records the confirmation of an ack. */
  acknowledge({ id, key }: Received): void {
    const last = this.#last_delivered.get(key);
    if (last?.delivered_id === id) last.is_acknowledged = true;
  }

  /** Checks that no message is missing, once all sends have ended and the queue is empty. */
  checkDrained(): void {
    const [first] = this.#outstanding;
    assert(first === undefined, `message ${first?.number} is lost (${this.outstanding} in all)`);
  }

  #compare(send: Tracked): void {
    const { number, outcome, delivered_id, overtaken_by } = send;
    if (outcome === undefined) return;
    if (outcome === 'refused') {
      assert(delivered_id === undefined, `message ${number} is stored, although its send was refused`);
    } else if (outcome !== 'unknown') {
      assert(overtaken_by === undefined, `message ${number} is lost or reordered: ${overtaken_by} came before it`);
      if (delivered_id === undefined) return;
      assert(delivered_id === outcome.id, `message ${number} is stored twice: as ${outcome.id} and as ${delivered_id}`);
    }
    this.#outstanding.delete(send);
  }
}
