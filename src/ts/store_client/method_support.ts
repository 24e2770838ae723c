/**
 * Which servers take several requests in one. Each is asked with an empty one, while the others go one by one: so nothing is at
 * stake at a server of the C++ original, which has no such methods.
 */
import { PhxError } from '../errors.js';
import type { Addr } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import type { MasterClient } from '../rpc/client/master_client.js';

/** A server that does not know the method may be replaced by one that does: it is asked again after so long. */
const ASK_AGAIN_MS = 60_000;
/** Servers that are remembered; beyond that all are asked again. */
const SERVERS_MAX = 10_000;

/** See the head of this file. */
export class MethodSupport {
  readonly #method: 'AddMany' | 'GetMany';
  readonly #masters: Pick<MasterClient, 'callAt'>;
  readonly #now_ms: () => number;
  /** By address: true, or when to ask again. */
  readonly #known = new Map<string, true | number>();

  constructor(
    masters: Pick<MasterClient, 'callAt'>,
    method: 'AddMany' | 'GetMany',
    now_ms: () => number = () => performance.now(),
  ) {
    this.#method = method;
    this.#masters = masters;
    this.#now_ms = now_ms;
  }

  /** Whether it is known that a server has the method. Asks it if that is not known. */
  has(addr: Addr): boolean {
    const key = keyOf(addr);
    const known = this.#known.get(key);
    if (known === true) return true;
    if (known === undefined || known <= this.#now_ms()) void this.#ask(addr, key);
    return false;
  }

  /** Another program may answer there from now on. */
  forget(addr: Addr): void {
    this.#known.delete(keyOf(addr));
  }

  async #ask(addr: Addr, key: string): Promise<void> {
    if (this.#known.size >= SERVERS_MAX) this.#known.clear();
    this.#known.set(key, Number.POSITIVE_INFINITY);
    try {
      const { result } = await this.#masters.callAt(addr, 'store', this.#method, new Uint8Array());
      this.#known.set(key, result === RetCode.OK || this.#now_ms() + ASK_AGAIN_MS);
    } catch (error) {
      this.#known.delete(key);
      if (!(error instanceof PhxError)) throw error;
    }
  }
}

function keyOf({ ip, port }: Addr): string {
  return `${ip}:${port}`;
}
