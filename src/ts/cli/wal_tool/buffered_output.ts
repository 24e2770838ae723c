import type { Writable } from 'node:stream';
import { printableLines } from '../../common/text/printable.js';

const CHUNK_CHARS = 64 * 1024;

/**
 * Writes text to a stream in chunks, with backpressure. If the reader closes the pipe, as `head` does, further text is
 * dropped without an error.
 */
export class BufferedOutput {
  readonly #stream: Writable;
  #pending = '';
  #closed = false;
  #failure: Error | null = null;

  constructor(stream: Writable) {
    this.#stream = stream;
    stream.on('error', (error) => this.#onError(error));
  }

  /** Whether the stream was closed or has failed, so that producing more output is pointless. */
  get closed(): boolean {
    return this.#closed;
  }

  /** Buffers text with its control characters escaped, and waits for the stream once a chunk is full. Rejects if the stream fails. */
  async write(text: string): Promise<void> {
    this.#pending += printableLines(text);
    if (this.#pending.length >= CHUNK_CHARS) await this.flush();
  }

  /** Like `write`, with a newline after the text. */
  line(text: string): Promise<void> {
    return this.write(`${text}\n`);
  }

  /** Writes the buffered text. Rejects if the stream fails. */
  async flush(): Promise<void> {
    const text = this.#pending;
    this.#pending = '';
    if (text === '' || this.#closed) return;
    await new Promise<void>((resolve) => {
      this.#stream.write(text, (error) => {
        if (error) this.#onError(error);
        resolve();
      });
    });
    if (this.#failure !== null) throw this.#failure;
  }

  #onError(error: Error): void {
    const reader_left = 'code' in error && (error.code === 'EPIPE' || error.code === 'ERR_STREAM_DESTROYED');
    if (!reader_left) this.#failure = error;
    this.#closed = true;
  }
}
