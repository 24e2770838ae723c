import { once } from 'node:events';
import { finished } from 'node:stream/promises';
import { createStream, type RotatingFileStream } from 'rotating-file-stream';

/** Maximum size of the lines that wait to be written. Further lines are dropped. */
const PENDING_BYTES_MAX = 8 * 1024 * 1024;
/** The delay before the file is reopened after a failed write. */
const RETRY_MS = 5_000;

/** Options of `LogFile`. */
export interface LogFileOptions {
  readonly dir: string;
  /** The name of the current file. Rotated files are `<name>.1` and so on. */
  readonly name: string;
  readonly file_bytes_max: number;
  readonly files_max: number;
  /** Called with the number of lines dropped because the disk was full or slow, once writing resumes. */
  readonly onDropped: (lines: number) => void;
  /** @default 5000 */
  readonly retry_ms?: number;
}

/**
 * A log file that is rotated by size. If the disk is slow, full or broken, it drops lines rather than using up memory
 * or crashing the process. No queue data is lost by that, because this file holds only diagnostic messages.
 */
export class LogFile {
  readonly #options: LogFileOptions;
  /** Null from a failure until the next retry. */
  #stream: RotatingFileStream | null = null;
  #retry_at_ms = 0;
  #dropped = 0;

  private constructor(options: LogFileOptions) {
    this.#options = options;
  }

  /** Opens the file for appending. Throws the error of the file system. */
  static async open(options: LogFileOptions): Promise<LogFile> {
    const file = new LogFile(options);
    await once(file.#openStream(), 'open');
    return file;
  }

  /** Appends a line. Never throws. */
  write(line: string): void {
    const stream = this.#stream ?? (performance.now() >= this.#retry_at_ms ? this.#openStream() : null);
    if (stream === null || stream.writableLength > PENDING_BYTES_MAX) {
      this.#dropped += 1;
      return;
    }
    const dropped = this.#dropped;
    this.#dropped = 0;
    if (dropped > 0) this.#options.onDropped(dropped);
    stream.write(line);
  }

  /** Flushes the pending lines and closes the file. */
  async close(): Promise<void> {
    const stream = this.#stream;
    if (stream === null) return;
    stream.end();
    await finished(stream).catch(() => undefined);
  }

  #openStream(): RotatingFileStream {
    const { dir, name, file_bytes_max, files_max } = this.#options;
    // With the `rotate` option, the callback receives the number of a rotated file, or nothing for the current one.
    const stream = createStream((index: number | Date | null) => (index ? `${name}.${index}` : name), {
      path: dir,
      size: `${Math.ceil(file_bytes_max / 1024)}K`,
      rotate: files_max,
    });
    stream.on('error', (error) => {
      process.stderr.write(`${dir}/${name}: ${error.message}\n`);
      if (this.#stream === stream) this.#stream = null;
      this.#retry_at_ms = performance.now() + (this.#options.retry_ms ?? RETRY_MS);
    });
    this.#stream = stream;
    return stream;
  }
}
