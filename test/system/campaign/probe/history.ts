/** The rules for one queue whose sender confirms a numbered message on each key before it sends the next. */
import assert from 'node:assert/strict';

/** A message as the API shows it. Its body is its number within its key, from 0. */
export interface Numbered {
  readonly id: string;
  readonly key: string;
  readonly body: string;
}

/** What a client knew about a message when it began to read its status. */
export interface Known extends Numbered {
  readonly is_acknowledged: boolean;
}

/** What the nodes have confirmed. Each method throws if an observation contradicts that. */
export class History {
  /** The ids of each key's messages, by number. A delivery may reveal one before its confirmation does. */
  readonly #ids = new Map<string, string[]>();
  readonly #confirmed = new Map<string, number>();
  readonly #acknowledged = new Map<string, number>();
  readonly #delivered = new Map<string, number>();

  /** Records the confirmation of a send. */
  confirm(message: Numbered): void {
    this.#checkId(message);
    this.#confirmed.set(message.key, Number(message.body) + 1);
  }

  /** Checks a delivery whose request began after all recorded acks were confirmed. */
  deliver(message: Numbered): void {
    const { key, body } = message;
    this.#checkId(message);
    assert(Number(body) >= (this.#acknowledged.get(key) ?? 0), `${key}/${body} was delivered after its confirmed ack`);
    const next = this.#delivered.get(key) ?? 0;
    assert(Number(body) <= next, `${key}/${next} is lost or reordered: ${key}/${body} was delivered before it`);
    this.#delivered.set(key, Math.max(next, Number(body) + 1));
  }

  /** Records the confirmation of an ack. */
  acknowledge({ key, body }: Numbered): void {
    this.#acknowledged.set(key, Math.max(this.#acknowledged.get(key) ?? 0, Number(body) + 1));
  }

  /** The newest confirmed message of a key, or the newest one whose ack is confirmed. */
  newest(key: string, is_acknowledged: boolean): Known | undefined {
    const number = ((is_acknowledged ? this.#acknowledged : this.#confirmed).get(key) ?? 0) - 1;
    const id = this.#ids.get(key)?.[number];
    return id === undefined ? undefined : { id, key, body: String(number), is_acknowledged };
  }

  /** Checks the status of a message, or undefined if the node says that it has none. */
  read(known: Known, status: { readonly body: string; readonly is_acknowledged: boolean } | undefined): void {
    const name = `${known.key}/${known.body}`;
    assert(status?.body === known.body, `stale read: the confirmed message ${name} is missing`);
    assert(status.is_acknowledged || !known.is_acknowledged, `stale read: the confirmed ack of ${name} is missing`);
  }

  /** Whether every confirmed message has been delivered. */
  get is_delivered(): boolean {
    return [...this.#confirmed].every(([key, count]) => (this.#delivered.get(key) ?? 0) >= count);
  }

  /** Checks that a listing of the whole queue has each confirmed message once, and each key in order. */
  checkStored(messages: readonly Numbered[]): void {
    for (const message of messages) this.#checkId(message);
    for (const [key, count] of this.#confirmed) {
      const numbers = messages.flatMap((message) => (message.key === key ? Number(message.body) : []));
      const wrong = numbers.findIndex((number, at) => number !== at);
      assert(wrong === -1, `${key}/${wrong} is lost or reordered: ${key}/${numbers[wrong]} is stored in its place`);
      assert(numbers.length >= count, `${key}/${numbers.length} is lost`);
    }
  }

  #checkId({ id, key, body }: Numbered): void {
    const ids = this.#ids.get(key) ?? [];
    this.#ids.set(key, ids);
    ids[Number(body)] ??= id;
    assert(ids[Number(body)] === id, `${key}/${body} is stored twice: as ${ids[Number(body)]} and as ${id}`);
  }
}
