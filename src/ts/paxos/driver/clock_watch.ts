/** Detects that the machine slept: the wall clock keeps running during sleep, and the monotonic clock does not. */
import type { Logger } from '../../common/diagnostics/logger.js';
import type { Runtime } from '../runtime.js';

type Clocks = Pick<Runtime, 'monotonic_ms' | 'wall_ms'>;

/** A reading of both clocks that took longer than this was interrupted. */
const READING_MAX_MS = 1;
const READINGS_MAX = 8;
/** The wall clock counts whole milliseconds, so two readings of the same offset differ by up to this much. */
const RESOLUTION_MS = 1;

/** Detects jumps of the wall clock relative to the monotonic clock. */
export class ClockWatch {
  readonly #clocks: Clocks;
  readonly #tolerance_ms: number;
  readonly #logger: Logger;
  #offset_ms: number;

  constructor(clocks: Clocks, tolerance_ms: number, logger: Logger) {
    this.#clocks = clocks;
    this.#tolerance_ms = tolerance_ms;
    this.#logger = logger;
    this.#offset_ms = readOffset(clocks);
  }

  /**
   * A cheaper check, for a caller that has just read the monotonic clock. If it returns false, the clocks may have
   * jumped, and `jumped` decides.
   */
  isSteadyAt(monotonic_ms: number): boolean {
    const moved_ms = Math.abs(this.#clocks.wall_ms() - monotonic_ms - this.#offset_ms);
    return moved_ms <= Math.min(RESOLUTION_MS, this.#tolerance_ms);
  }

  /** Whether the clocks have drifted apart by more than the tolerance since the previous call. */
  jumped(): boolean {
    const offset_ms = readOffset(this.#clocks);
    const jump_ms = Math.abs(offset_ms - this.#offset_ms);
    this.#offset_ms = offset_ms;
    if (jump_ms <= this.#tolerance_ms) return false;
    this.#logger.warn({ jump_ms: Math.round(jump_ms) }, 'the wall clock jumped; renewing leases before use');
    return true;
  }
}

/**
 * The wall clock minus the monotonic clock. A process that is descheduled between the two reads would see a jump, so an
 * interrupted reading is repeated. If all readings are interrupted, the last is used: a false alarm only makes the
 * leaders renew their leases.
 */
function readOffset(clocks: Clocks): number {
  for (let readings = 1; ; readings += 1) {
    const before_ms = clocks.monotonic_ms();
    const wall_ms = clocks.wall_ms();
    const after_ms = clocks.monotonic_ms();
    if (after_ms - before_ms <= READING_MAX_MS || readings === READINGS_MAX) return wall_ms - after_ms;
  }
}
