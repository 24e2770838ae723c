/**
 * The ids by which a server recognizes a repetition. Copies of a process that start from one memory snapshot must not
 * share them, or the server would drop the request of one copy as a repetition of the other's.
 */
import { randomUUID } from 'node:crypto';
import { RestoreWatch } from '../../common/time/restore_watch.js';
import { now } from './clock.js';

/** Returns a UUID. It depends on both clocks, because a snapshot also copies the state of Node's random generator. */
export function newId(): string {
  const id = randomUUID();
  return mixed(id.slice(0, 8), now() * 1e6) + id.slice(8, -8) + mixed(id.slice(-8), Date.now());
}

function mixed(hex: string, value: number): string {
  return ((Number.parseInt(hex, 16) ^ value) >>> 0).toString(16).padStart(8, '0');
}

/**
 * The producer id of a sender. It changes whenever the process may have been restored: if the wall clock and the monotonic
 * clock have moved apart since the last send, or if that send is old. `RestoreWatch` has both limits.
 */
export class ProducerId {
  readonly #restores = new RestoreWatch();
  #id = '';

  /** Returns the id for a new request, which begins at `now_ms` by `now()`. The retries of a request must keep its id. */
  use(now_ms: number): string {
    if (this.#restores.check(now_ms)) this.#id = newId();
    return this.#id;
  }
}
