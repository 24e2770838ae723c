/**
 * The file in which worker processes record what they do. A record is written with one system call before the worker
 * continues, so it survives kill -9. All workers append to the same file, which orders their records without a clock.
 */
import { closeSync, fstatSync, openSync, readSync, writeSync } from 'node:fs';

/** One delivery of a message. */
export interface Delivery {
  readonly id: string;
  readonly key: string;
  /** The position of the message among those of its key, from 0. */
  readonly position: number;
  /** Rises with each delivery from a partition. */
  readonly lease: number;
  readonly attempt: number;
}

/**
 * A step of a worker. `received` lists one reply, `handled` and `failed` give the results of the handler, and `acked`
 * lists the deliveries whose ack the store has confirmed.
 */
export interface JournalRecord {
  readonly worker: number;
  readonly event: 'started' | 'received' | 'handled' | 'failed' | 'acked';
  readonly deliveries: readonly Delivery[];
}

/** Appends to a journal and reads it. */
export class Journal {
  readonly #descriptor: number;
  readonly #records: JournalRecord[] = [];
  #read_bytes = 0;

  constructor(path: string) {
    this.#descriptor = openSync(path, 'a+');
  }

  /** A kill can cut a write short, so the leading newline separates a record from the remains of another. */
  append(record: JournalRecord): void {
    writeSync(this.#descriptor, `\n${JSON.stringify(record)};\n`);
  }

  /** Returns all complete records. A worker never acted on a record that was cut short. */
  read(): readonly JournalRecord[] {
    const bytes = Buffer.alloc(fstatSync(this.#descriptor).size - this.#read_bytes);
    const length = readSync(this.#descriptor, bytes, 0, bytes.length, this.#read_bytes);
    const end = bytes.subarray(0, length).lastIndexOf('\n') + 1;
    this.#read_bytes += end;
    for (const line of bytes.toString('utf8', 0, end).split('\n')) {
      if (line.endsWith(';')) this.#records.push(JSON.parse(line.slice(0, -1)));
    }
    return this.#records;
  }

  close(): void {
    closeSync(this.#descriptor);
  }
}
