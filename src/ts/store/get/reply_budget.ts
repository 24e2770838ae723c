import type { ReadResult } from './read_queue.js';

/** Room for the items of an answer. */
export interface ReplyRoom {
  /** Nothing more fits in. */
  readonly full: boolean;
  /** Lets `read` find items of about so many bytes. */
  take(read: (bytes_max: number) => Promise<ReadResult>): Promise<ReadResult>;
}

/** The room of a Get that is answered by itself. */
export function ownRoom(bytes_max: number): ReplyRoom {
  return { full: false, take: (read) => read(bytes_max) };
}

/** Room that several Gets share, in the order in which they come: each has what those before it left. */
export class SharedRoom implements ReplyRoom {
  #left_bytes: number;
  /** The last read so far has ended. */
  #turn: Promise<unknown> = Promise.resolve();

  constructor(bytes_max: number) {
    this.#left_bytes = bytes_max;
  }

  get full(): boolean {
    return this.#left_bytes <= 0;
  }

  take(read: (bytes_max: number) => Promise<ReadResult>): Promise<ReadResult> {
    const taken = this.#turn.then(() => this.#read(read));
    this.#turn = taken.catch(() => undefined);
    return taken;
  }

  async #read(read: (bytes_max: number) => Promise<ReadResult>): Promise<ReadResult> {
    const result = await read(Math.max(0, this.#left_bytes));
    this.#left_bytes -= result.item_bytes;
    return result;
  }
}
