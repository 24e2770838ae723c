/**
 * Writes synthetic entries and state records to a separate group of a replica's log, and truncates them as checkpoints
 * do. This leaves log segments with few or no live records, which the log must rewrite or delete. Every record that the
 * log reported as durable must survive each restart.
 */
import { PhxError } from '../../../src/ts/errors.js';
import { STATE_SLOTS } from '../../../src/ts/paxos/storage/records.js';
import { type LogEngine, type LogRecord, RecordKind } from '../../../src/ts/wal/engine.js';
import type { World } from './world.js';

const GROUP = 2 ** 30;
/** Number of state slots. Each append overwrites only a few, so some live state records stay in old segments. */
const SLOTS = STATE_SLOTS;
const SLOTS_PER_APPEND = 3;
const ENTRY_BYTES_MAX = 8_000;
/** The entries may be truncated once there are more than KEPT_MAX of them. At least KEPT_MIN are kept. */
const KEPT_MIN = 2;
const KEPT_MAX = 24;

/**
 * Lists the synthetic records that a machine's disk must contain. The simulator keeps this list outside the simulated
 * process, so it survives restarts.
 */
export class SyntheticLedger {
  /** Size in bytes of each durable entry, by entry number. */
  readonly durable = new Map<number, number>();
  /** The entry number stored in each slot's durable state record. */
  readonly states = new Map<number, number>();
  /** Entries with a lower number may have been deleted. */
  truncated_before = 1;
  /** Highest entry number used so far. */
  highest = 0;

  copy(): SyntheticLedger {
    const copy = new SyntheticLedger();
    for (const [number, bytes] of this.durable) copy.durable.set(number, bytes);
    copy.truncated_before = this.truncated_before;
    copy.highest = this.highest;
    return copy;
  }
}

/** Appends, truncates and verifies the synthetic records of one open log. */
export class SyntheticWriter {
  readonly #world: World;
  readonly #ledger: SyntheticLedger;
  readonly #log: LogEngine;
  readonly #onFailure: (error: Error) => void;
  #stopped = false;

  constructor(world: World, ledger: SyntheticLedger, log: LogEngine, onFailure: (error: Error) => void) {
    this.#world = world;
    this.#ledger = ledger;
    this.#log = log;
    this.#onFailure = onFailure;
  }

  /** Verifies that the log has every record in the ledger. Rejects with LOG_CORRUPT if one may be damaged. */
  async check(): Promise<void> {
    const { durable, truncated_before } = this.#ledger;
    const damaged = this.#log.recovery.corrupt.some(({ group }) => group === null);
    if (damaged) throw new PhxError('LOG_CORRUPT', 'a damaged range of the log may have held synthetic records');
    for (const slot of this.#ledger.states.keys()) this.#checkState(slot);
    for (const [number, bytes] of durable) {
      if (number < truncated_before) continue;
      const body = await this.#log.read(GROUP, number);
      this.#require(body !== null, `synthetic entry ${number} is missing`);
      if (body === null) continue;
      const is_valid = Buffer.alloc(bytes, number % 256).equals(body);
      this.#require(is_valid, `synthetic entry ${number} differs from the bytes written`);
    }
  }

  /** Stops truncating, because the log is about to be closed. */
  stop(): void {
    this.#stopped = true;
  }

  /** Appends an entry and a few state records, then possibly truncates old entries. */
  append(isDiskHealthy: () => boolean): void {
    const random = this.#world.random('synthetic records');
    const ledger = this.#ledger;
    ledger.highest += 1;
    const number = ledger.highest;
    const entry = Buffer.alloc(random.integer(1, ENTRY_BYTES_MAX), number % 256);
    const slots = Array.from({ length: SLOTS_PER_APPEND }, () => random.integer(0, SLOTS - 1));
    for (const slot of slots) this.#checkState(slot);
    const states = slots.map((slot): LogRecord => {
      return { kind: RecordKind.state, group: GROUP, instance: slot, body: [bytesOf(number)] };
    });
    const records = [{ kind: RecordKind.entry, group: GROUP, instance: number, body: [entry] }, ...states];
    const was_healthy = isDiskHealthy();
    this.#log.append(records, (error) => {
      if (error !== null) {
        this.#onFailure(error);
        return;
      }
      this.#require(was_healthy, 'the log confirmed an append after a write or sync had failed');
      ledger.durable.set(number, entry.length);
      for (const slot of slots) ledger.states.set(slot, number);
      this.#truncate();
    });
  }

  #truncate(): void {
    const random = this.#world.random('synthetic records');
    const { durable } = this.#ledger;
    if (this.#stopped || durable.size <= KEPT_MAX || random.chance(0.5)) return;
    const numbers = [...durable.keys()].sort((a, b) => a - b);
    const before = numbers[random.integer(1, numbers.length - KEPT_MIN)] ?? 1;
    this.#ledger.truncated_before = before;
    for (const number of numbers) if (number < before) durable.delete(number);
    this.#log.truncate(GROUP, before);
  }

  #checkState(slot: number): void {
    const durable = this.#ledger.states.get(slot);
    if (durable === undefined) return;
    const state = this.#log.state(GROUP, slot);
    const is_valid = state !== null && numberIn(state) >= durable;
    this.#require(is_valid, `synthetic state record ${slot} is missing or older than ${durable}`);
  }

  #require(holds: boolean, message: string): void {
    if (!holds) this.#world.violation(message);
  }
}

function bytesOf(number: number): Uint8Array {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64LE(BigInt(number));
  return bytes;
}

function numberIn(bytes: Uint8Array): number {
  return Number(Buffer.from(bytes).readBigUInt64LE());
}
