import { type Position, type Queues, START_POSITION } from './queues.js';

/** Reads one queue with raw Gets. Each Get acknowledges the items of the previous one. */
export class Reader {
  readonly #queues: Queues;
  readonly #queue: number;
  readonly #consumer_group_id: number;
  readonly #limit: number;
  #at: Position = START_POSITION;
  #taken = 0;

  constructor(queues: Queues, queue: number, consumer_group_id: number, limit: number) {
    this.#queues = queues;
    this.#queue = queue;
    this.#consumer_group_id = consumer_group_id;
    this.#limit = limit;
  }

  /** The number of items read so far. */
  get taken(): number {
    return this.#taken;
  }

  /** The cursor up to which the next Get acknowledges. */
  get cursor(): bigint {
    return this.#at.next;
  }

  /** Sends one Get. Resolves to the number of items, or to null if the Get failed. */
  async next(): Promise<number | null> {
    const response = await this.#queues.get(this.#queue, this.#consumer_group_id, this.#limit, this.#at);
    if (response === null) return null;
    this.#at = { prev: response.next_cursor_id, next: response.next_cursor_id };
    this.#taken += response.items.length;
    return response.items.length;
  }
}
