import type { ReadResult } from './read_queue.js';

/** Limits the total size of the items in one reply. */
export interface ReplyBudget {
  /** Whether the budget is used up. */
  readonly full: boolean;
  /** Calls `read` with the number of bytes that remain, and deducts the size of its result. */
  take(read: (bytes_max: number) => Promise<ReadResult>): Promise<ReadResult>;
}

/** The budget of a Get that has its reply to itself. */
export function singleBudget(bytes_max: number): ReplyBudget {
  return { full: false, take: (read) => read(bytes_max) };
}

/** The budget that the Gets of a GetMany share. Reads run one at a time, and each may use the bytes that remain. */
export class SharedBudget implements ReplyBudget {
  #left_bytes: number;
  /** Settles when the latest read has finished. */
  #last_read: Promise<unknown> = Promise.resolve();

  constructor(bytes_max: number) {
    this.#left_bytes = bytes_max;
  }

  get full(): boolean {
    return this.#left_bytes <= 0;
  }

  take(read: (bytes_max: number) => Promise<ReadResult>): Promise<ReadResult> {
    const taken = this.#last_read.then(() => this.#read(read));
    this.#last_read = taken.catch(() => undefined);
    return taken;
  }

  async #read(read: (bytes_max: number) => Promise<ReadResult>): Promise<ReadResult> {
    const result = await read(Math.max(0, this.#left_bytes));
    this.#left_bytes -= result.item_bytes;
    return result;
  }
}
