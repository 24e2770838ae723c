import { PhxError } from '../../errors.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { itemChecksum, viewOf } from '../shared/item_checksum.js';
import type { QueueContext } from './context.js';
import type { RecordLocation } from './leases/message_ref.js';

/** Maximum number of disk reads that one request has in flight. */
const READS_MAX = 8;
/** Workers that drain a backlog read the same Paxos value many times, so this many bytes of values stay in memory. */
const CACHE_BYTES_MAX = 4 * 1024 * 1024;
const CACHE_VALUES_MAX = 256;

/** Reads the records of messages from the log. */
export class RecordReader {
  readonly #context: QueueContext;
  /** The values last read from disk, oldest first, by "Paxos group:instance". */
  readonly #cache = new Map<string, Uint8Array>();
  #cached_bytes = 0;

  constructor(context: QueueContext) {
    this.#context = context;
  }

  /**
   * Reads records of one partition and verifies their checksums. The locations must not change meanwhile. Rejects with
   * QueueError `unavailable`, after which a retry finds the records' current locations or another master.
   */
  async read(queue_id: number, locations: readonly RecordLocation[]): Promise<Uint8Array[]> {
    const paxos_group = this.#context.paxosGroupOf({ queue_id });
    const by_instance = new Map<number, [index: number, location: RecordLocation][]>();
    for (const entry of locations.entries()) {
      const entries = by_instance.get(entry[1].instance);
      if (entries === undefined) by_instance.set(entry[1].instance, [entry]);
      else entries.push(entry);
    }
    const records = new Array<Uint8Array>(locations.length);
    const pending = by_instance.entries();
    const work = async (): Promise<void> => {
      for (const [instance, entries] of pending) {
        const value = await this.#value(paxos_group, instance);
        const view = viewOf(value);
        for (const [index, location] of entries) {
          const { offset, length, checksum } = location;
          const found = offset + length > value.length ? 0 : itemChecksum(view, offset, offset + length);
          if (found !== checksum) throw this.#mismatch(queue_id, location, found);
          // A view would keep a much larger value in memory until the reply is sent.
          const record = value.subarray(offset, offset + length);
          records[index] = by_instance.size > READS_MAX ? Buffer.from(record) : record;
        }
      }
    };
    await Promise.all(Array.from({ length: Math.min(READS_MAX, by_instance.size) }, work));
    return records;
  }

  async #value(paxos_group: number, instance: number): Promise<Uint8Array> {
    const { log, machine, logger, transferLeadership } = this.#context.options;
    const key = `${paxos_group}:${instance}`;
    const found = this.#cache.get(key) ?? log.value(paxos_group, instance);
    if (found instanceof Uint8Array) return found;
    try {
      return this.#remember(key, await found);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      // The log may have been truncated since the message was carried forward or settled, which is no damage.
      if (error.code === 'LOG_CORRUPT' && instance >= machine.firstNeeded(paxos_group)) {
        logger.error({ group: paxos_group, instance, error: error.message }, 'cannot read messages of a named queue');
        transferLeadership(paxos_group);
      }
      throw new QueueError('unavailable', `cannot read a message from the log: ${error.message}`);
    }
  }

  #remember(key: string, value: Uint8Array): Uint8Array {
    if (this.#cache.has(key)) return value;
    this.#cache.set(key, value);
    this.#cached_bytes += value.length;
    for (const [oldest, { length }] of this.#cache) {
      if (this.#cached_bytes <= CACHE_BYTES_MAX && this.#cache.size <= CACHE_VALUES_MAX) break;
      this.#cache.delete(oldest);
      this.#cached_bytes -= length;
    }
    return value;
  }

  #mismatch(queue_id: number, { instance, checksum }: RecordLocation, found: number): QueueError {
    const digests = { expected: { items: 1, a: checksum, b: 0 }, found: { items: 1, a: found, b: 0 } };
    const range = { from_cursor: instance - 1, through_cursor: instance };
    this.#context.options.findings.add({ kind: 'index', queue_id, consumer_group: null, ...range, ...digests });
    return new QueueError('unavailable', 'a message in the log differs from the one that was sent');
  }
}
