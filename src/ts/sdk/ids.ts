/**
 * The ids by which a server recognizes a repetition. Copies of a process that start from one memory snapshot must not
 * share them, or the server would drop the request of one copy as a repetition of the other's.
 */
import { randomUUID } from 'node:crypto';
import { now } from './clock.js';

/** A process whose two clocks have moved apart by more than this may have been restored. */
const CLOCK_JUMP_MS = 1_000;
/** So may one that has been quiet for this long. A shorter time would fill the server's table of producers. */
const QUIET_MS = 600_000;

/** Returns a UUID. It depends on both clocks, because a snapshot also copies the state of Node's random generator. */
export function newId(): string {
  const id = randomUUID();
  return mixed(id.slice(0, 8), now() * 1e6) + id.slice(8, -8) + mixed(id.slice(-8), Date.now());
}

function mixed(hex: string, value: number): string {
  return ((Number.parseInt(hex, 16) ^ value) >>> 0).toString(16).padStart(8, '0');
}

/** The producer id of a sender. A process gets no notice of a restore, so its clocks have to tell. */
export class ProducerId {
  #id: string | undefined;
  /** Both clocks at the latest use. */
  #wall_ms = 0;
  #monotonic_ms = 0;

  /** Returns the id for a new request, which begins at `now_ms` by `now()`. The retries of a request must keep its id. */
  use(now_ms: number): string {
    const wall_ms = Date.now();
    const passed_ms = wall_ms - this.#wall_ms;
    const has_jumped = Math.abs(passed_ms - (now_ms - this.#monotonic_ms)) > CLOCK_JUMP_MS;
    if (this.#id === undefined || has_jumped || passed_ms > QUIET_MS) this.#id = newId();
    this.#wall_ms = wall_ms;
    this.#monotonic_ms = now_ms;
    return this.#id;
  }
}
