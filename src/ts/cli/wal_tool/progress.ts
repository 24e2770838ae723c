import type { WriteStream } from 'node:tty';

const UPDATE_INTERVAL_MS = 500;
const MEBIBYTE = 1024 * 1024;

/** Shows the progress of a long scan on one terminal line. Prints nothing if the stream is not a terminal. */
export class ProgressLine {
  readonly #stream: WriteStream;
  #updated_ms = performance.now();
  #is_visible = false;
  #read_bytes = 0;

  constructor(stream: WriteStream) {
    this.#stream = stream;
  }

  /** Reports that `done` of `total` segments have been read, and the size of the last one. */
  advance(done: number, total: number, segment_bytes: number): void {
    this.#read_bytes += segment_bytes;
    const now_ms = performance.now();
    if (this.#stream.isTTY !== true || now_ms - this.#updated_ms < UPDATE_INTERVAL_MS) return;
    this.#updated_ms = now_ms;
    this.#is_visible = true;
    this.#stream.write(`\r${done} of ${total} segments, ${Math.round(this.#read_bytes / MEBIBYTE)} MiB`);
  }

  /** Erases the line. */
  clear(): void {
    if (this.#is_visible) this.#stream.write('\r\u001b[K');
    this.#is_visible = false;
  }
}
