/**
 * Measures the disk's limit for a single writer: synchronous writes over preallocated blocks, each followed by
 * fdatasync, without the event loop.
 */
import { closeSync, fdatasyncSync, openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { LatencyHistogram } from '../common/latencies.js';
import type { LimitKey, Metrics } from './command.js';

/** The file is as large as a log that reuses its segments. */
const FILE_SEGMENTS = 4;
const FILL_BYTES = 1024 * 1024;
const WARM_UP_SHARE = 0.2;

/** Creates a fully written file and returns its descriptor. Overwriting blocks is cheaper than allocating them. */
export function openFilled(path: string, file_bytes: number): number {
  const descriptor = openSync(path, 'w');
  const block = Buffer.alloc(FILL_BYTES, 'z');
  for (let at = 0; at < file_bytes; at += FILL_BYTES) {
    writeSync(descriptor, block, 0, FILL_BYTES, at);
    fdatasyncSync(descriptor);
  }
  return descriptor;
}

/** Times raw writes and syncs on a preallocated file. */
export class DiskLimit {
  readonly #descriptor: number;
  readonly #file_bytes: number;
  #position = 0;

  constructor(folder: string, segment_bytes: number) {
    this.#file_bytes = FILE_SEGMENTS * segment_bytes;
    this.#descriptor = openFilled(join(folder, 'limit'), this.#file_bytes);
  }

  measure(batch_bytes: number, seconds: number): Metrics<LimitKey> {
    const batch = Buffer.alloc(Math.max(8, Math.round(batch_bytes / 8) * 8), 'l');
    this.#run(batch, seconds * WARM_UP_SHARE);
    const started_ms = performance.now();
    const latencies = this.#run(batch, seconds);
    const elapsed_ms = performance.now() - started_ms;
    return { batches_per_s: (latencies.count * 1000) / elapsed_ms, ...latencies.microseconds() };
  }

  close(): void {
    closeSync(this.#descriptor);
  }

  #run(batch: Buffer, seconds: number): LatencyHistogram {
    const latencies = new LatencyHistogram();
    let now_ms = performance.now();
    const until_ms = now_ms + seconds * 1000;
    while (now_ms < until_ms) {
      const began_ms = now_ms;
      if (this.#position + batch.length > this.#file_bytes) this.#position = 0;
      writeSync(this.#descriptor, batch, 0, batch.length, this.#position);
      fdatasyncSync(this.#descriptor);
      this.#position += batch.length;
      now_ms = performance.now();
      latencies.record(now_ms - began_ms);
    }
    return latencies;
  }
}
