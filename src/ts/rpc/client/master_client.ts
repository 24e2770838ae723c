import { PhxError } from '../../errors.js';
import type { Addr } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { RpcService } from '../envelope.js';
import type { RpcReply } from './call.js';
import type { RpcClient } from './client.js';

/** How long a master stays cached. Up to 50% of random jitter is added. */
const CACHE_MS = 3_600_000;
/** How long new calls avoid starting with an unreachable replica, because it may hang. */
const AVOID_MS = 30_000;
/** The maximum number of cached routes. The oldest one is evicted first. */
const ROUTES_MAX = 100_000;
/** Bounds on the timeout of one attempt of an idempotent call that has a deadline. */
const ATTEMPT_MS_MIN = 1_000;
const ATTEMPT_MS_MAX = 10_000;

/** A call that must reach the master of a route, which is a unit with one master, such as a queue or a lock key. */
export interface MasterCall {
  /** The cache key. All calls with the same route have the same master. */
  readonly route: string;
  /** The replicas, from the configuration. */
  readonly candidates: readonly Addr[];
  readonly service: RpcService;
  readonly method: string;
  /** The replica to try first if no master is cached, unless it was recently unreachable. By default a random one. */
  readonly guess?: Addr | undefined;
  /** Whether the call may be retried when an earlier attempt may have been executed. */
  readonly idempotent: boolean;
  /** Encodes the request for each attempt, because the request contains the target's address. */
  readonly encodeFor: (target: Addr) => Uint8Array;
  /** Extracts the redirect address from the body of a NOT_MASTER reply, or returns null if there is none. */
  readonly redirectOf: (body: Uint8Array) => Addr | null;
  /** Whether no further replica should be tried after a failed attempt. */
  readonly isHopeless?: () => boolean;
  readonly signal?: AbortSignal | undefined;
  /** The timeout of each attempt. */
  readonly timeout_ms?: number;
  /** The deadline of all attempts together, by `performance.now()`, or Infinity for none. Overrides `timeout_ms`. */
  readonly until_ms?: number;
}

/** A reply and the replica that sent it. */
export interface MasterResponse extends RpcReply {
  readonly addr: Addr;
}

interface CachedMaster {
  readonly addr: Addr;
  readonly since_ms: number;
  readonly until_ms: number;
}

/** Replacements for the clock and the random source, for tests. */
export interface MasterClientOptions {
  readonly now_ms?: () => number;
  readonly random?: () => number;
}

/** The outcome of one attempt. */
type Attempt = { readonly response: MasterResponse; readonly error?: undefined } | { readonly error: PhxError };

/**
 * Sends each call to the master of its route, such as a queue or a lock key. It caches the master of each route. When a
 * replica is not the master, it follows the redirect or tries the replicas in turn. The caller must close the
 * `RpcClient`.
 */
export class MasterClient {
  readonly #client: Pick<RpcClient, 'call'>;
  readonly #now_ms: () => number;
  readonly #random: () => number;
  readonly #masters = new Map<string, CachedMaster>();
  /** When each `ip:port` was last unreachable. Cache entries for that address are invalid unless they are newer. */
  readonly #unreachable_at_ms = new Map<string, number>();

  constructor(client: Pick<RpcClient, 'call'>, options: MasterClientOptions = {}) {
    this.#client = client;
    this.#now_ms = options.now_ms ?? (() => performance.now());
    this.#random = options.random ?? Math.random;
  }

  /**
   * Calls the master of the route and resolves to its reply. If every attempt is refused, it resolves to the last
   * refusal: NOT_MASTER, NO_MASTER, SVR_BLOCK or, for an idempotent call, SYS.
   *
   * Throws the error of `RpcClient.call` if the last attempt got no reply, or at once if a call that is not idempotent
   * may have been executed. Throws PhxError CONFIG if there are no candidates.
   */
  async call(call: MasterCall): Promise<MasterResponse> {
    const { candidates, route } = call;
    if (candidates.length === 0) throw new PhxError('CONFIG', `no nodes are configured for ${route}`);
    const known = this.cachedMaster(route);
    let next = known ?? this.#firstCandidate(call);
    // The cached address may be missing from the current configuration, so it gets an extra attempt.
    const attempts = candidates.length + (known === null ? 0 : 1);
    for (let left = attempts; ; left -= 1) {
      const target = next;
      const outcome = await this.#attempt(call, target);
      const error = outcome.error;
      if (error !== undefined) {
        if (!isNetworkError(error)) throw error;
        this.markUnreachable(target);
        if (!mayRetry(call, error) || left === 1 || isOver(call)) throw error;
        next = this.#nextCandidate(candidates, target);
        continue;
      }
      const { response } = outcome;
      if (!shouldTryAnother(call, response.result)) {
        if (response.result === RetCode.OK) this.#cache(route, target);
        return response;
      }
      // SYS is a general server error. The replica may still be the master, so it stays cached.
      if (response.result !== RetCode.SYS) this.forget(route, target);
      if (left === 1 || isOver(call)) return response;
      next = this.#redirectTarget(call, response) ?? this.#nextCandidate(candidates, target);
    }
  }

  /** Calls one particular replica, whether or not it is the master. Throws the errors of `RpcClient.call`. */
  callAt(addr: Addr, service: RpcService, method: string, body: Uint8Array, signal?: AbortSignal): Promise<RpcReply> {
    return this.#client.call(addr, service, method, body, { signal });
  }

  async #attempt(call: MasterCall, addr: Addr): Promise<Attempt> {
    const options = {
      signal: call.signal,
      timeout_ms: call.until_ms === undefined ? call.timeout_ms : attemptTimeoutMs(call.until_ms, call.idempotent),
    };
    try {
      const response = await this.#client.call(addr, call.service, call.method, call.encodeFor(addr), options);
      return { response: { addr, ...response } };
    } catch (error) {
      if (error instanceof PhxError) return { error };
      throw error;
    }
  }

  /** Returns the candidate that a reply redirects to. A malformed reply or an unknown address is ignored. */
  #redirectTarget({ candidates, redirectOf }: MasterCall, { result, body }: MasterResponse): Addr | null {
    try {
      const named = result === RetCode.NOT_MASTER ? redirectOf(body) : null;
      return candidates.find(({ ip, port }) => ip === named?.ip && port === named.port) ?? null;
    } catch (error) {
      if (error instanceof PhxError) return null;
      throw error;
    }
  }

  /** Chooses the first replica to try when no master is cached. */
  #firstCandidate({ candidates, guess }: MasterCall): Addr {
    const since_ms = this.#now_ms() - AVOID_MS;
    const isReachable = (addr: Addr): boolean =>
      (this.#unreachable_at_ms.get(addressKey(addr)) ?? Number.NEGATIVE_INFINITY) < since_ms;
    if (guess !== undefined && isReachable(guess)) return guess;
    const reachable = candidates.filter(isReachable);
    return this.#nextCandidate(reachable.length === 0 ? candidates : reachable, null);
  }

  /** Returns the candidate after `failed` in round-robin order, or a random one if `failed` is not a candidate. */
  #nextCandidate(candidates: readonly Addr[], failed: Addr | null): Addr {
    const at = failed === null ? -1 : candidates.findIndex(({ ip, port }) => ip === failed.ip && port === failed.port);
    const index = at === -1 ? Math.floor(this.#random() * candidates.length) : (at + 1) % candidates.length;
    const candidate = candidates[index];
    if (candidate === undefined) throw new PhxError('CONFIG', 'no nodes are configured');
    return candidate;
  }

  /** Returns the cached master of a route, or null. */
  cachedMaster(route: string): Addr | null {
    const cached = this.#masters.get(route);
    if (cached === undefined || cached.until_ms <= this.#now_ms()) return null;
    const { addr, since_ms } = cached;
    return since_ms > (this.#unreachable_at_ms.get(addressKey(addr)) ?? Number.NEGATIVE_INFINITY) ? addr : null;
  }

  /**
   * Evicts `addr` as the master of a route. It keeps any other address, which a concurrent call may have just cached.
   */
  forget(route: string, addr: Addr): void {
    const cached = this.#masters.get(route)?.addr;
    if (cached?.ip === addr.ip && cached.port === addr.port) this.#masters.delete(route);
  }

  /** Invalidates `addr` as the cached master of every route, after it failed to reply. */
  markUnreachable(addr: Addr): void {
    this.#unreachable_at_ms.set(addressKey(addr), this.#now_ms());
  }

  #cache(route: string, addr: Addr): void {
    if (this.cachedMaster(route) === addr) return;
    const now_ms = this.#now_ms();
    // Deleting first makes the route the newest entry in the map's order.
    this.#masters.delete(route);
    this.#masters.set(route, { addr, since_ms: now_ms, until_ms: now_ms + CACHE_MS * (1 + this.#random() / 2) });
    const [oldest] = this.#masters.keys();
    if (this.#masters.size > ROUTES_MAX && oldest !== undefined) this.#masters.delete(oldest);
  }
}

/**
 * Returns the timeout of one attempt of a call with the deadline `until_ms`. An idempotent call spends half of its
 * remaining time on each attempt, so that a stalled replica leaves time for the others.
 */
export function attemptTimeoutMs(until_ms: number, idempotent: boolean): number {
  const left_ms = Math.max(1, Math.ceil(until_ms - performance.now()));
  if (!idempotent) return left_ms;
  return Math.min(left_ms, Math.max(Math.ceil(left_ms / 2), ATTEMPT_MS_MIN), ATTEMPT_MS_MAX);
}

/** Whether a `performance.now()` deadline leaves no time for an attempt. Timers may fire one millisecond early. */
export function isExpired(until_ms: number | undefined): boolean {
  return until_ms !== undefined && until_ms - performance.now() < 1;
}

function isOver({ until_ms, isHopeless }: MasterCall): boolean {
  return isExpired(until_ms) || isHopeless?.() === true;
}

function addressKey({ ip, port }: Addr): string {
  return `${ip}:${port}`;
}

function isNetworkError({ code }: PhxError): boolean {
  return code === 'RPC_CONNECT' || code === 'RPC_IO' || code === 'RPC_TIMEOUT';
}

function mayRetry({ idempotent }: MasterCall, { code }: PhxError): boolean {
  return code === 'RPC_CONNECT' || idempotent;
}

/**
 * Whether to try another replica after this result. After SYS, a general server error, the call may have been executed,
 * so only an idempotent call is retried.
 */
function shouldTryAnother({ idempotent }: MasterCall, result: number): boolean {
  return isWrongReplica(result) || (result === RetCode.SYS && idempotent);
}

/** Whether a return code means that the replica did nothing and that another replica may be the master. */
export function isWrongReplica(result: number): boolean {
  return result === RetCode.NOT_MASTER || result === RetCode.NO_MASTER || result === RetCode.SVR_BLOCK;
}
