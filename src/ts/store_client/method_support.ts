import { PhxError } from '../errors.js';
import type { Addr } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import type { MasterClient } from '../rpc/client/master_client.js';

/** How long to wait before probing again a server that lacks the method. It may have been upgraded. */
const PROBE_INTERVAL_MS = 60_000;
/** Maximum number of cached servers. At the limit the cache is cleared. */
const SERVERS_MAX = 10_000;

/**
 * Detects which servers support AddMany or GetMany; those of the C++ original do not. The probe is an empty request, so
 * it puts no item at risk. Until it succeeds, callers send plain Adds or Gets.
 */
export class MethodSupport {
  readonly #method: 'AddMany' | 'GetMany';
  readonly #masters: Pick<MasterClient, 'callAt'>;
  readonly #now_ms: () => number;
  /** By server address: true if the method is supported, otherwise the time of the next probe. */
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

  /** Returns true if the server is known to support the method. Otherwise starts a probe, if one is due. */
  has(addr: Addr): boolean {
    const key = keyOf(addr);
    const known = this.#known.get(key);
    if (known === true) return true;
    if (known === undefined || known <= this.#now_ms()) void this.#probe(addr, key);
    return false;
  }

  /** Discards the cached result, because the server may have been replaced by another version. */
  forget(addr: Addr): void {
    this.#known.delete(keyOf(addr));
  }

  async #probe(addr: Addr, key: string): Promise<void> {
    if (this.#known.size >= SERVERS_MAX) this.#known.clear();
    this.#known.set(key, Number.POSITIVE_INFINITY);
    try {
      const { result } = await this.#masters.callAt(addr, 'store', this.#method, new Uint8Array());
      this.#known.set(key, result === RetCode.OK || this.#now_ms() + PROBE_INTERVAL_MS);
    } catch (error) {
      this.#known.delete(key);
      if (!(error instanceof PhxError)) throw error;
    }
  }
}

function keyOf({ ip, port }: Addr): string {
  return `${ip}:${port}`;
}
