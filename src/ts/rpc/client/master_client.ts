/**
 * Finds the replica that leads. Each route (a topic's queue, a lock) has its own master, remembered until it says that
 * it is none any more; from there one goes where the answer points, or tries the replicas one after the other.
 */
import { PhxError } from '../../errors.js';
import type { Addr } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { RpcService } from '../envelope.js';
import type { RpcReply } from './call.js';
import type { RpcClient } from './client.js';

/** How long a master is remembered, in milliseconds: this, and up to half as long again. */
const REMEMBER_MS = 3_600_000;
/** With a replica that gave no answer no call begins for so long, in milliseconds, if there are others: it may hang. */
const SHUN_MS = 30_000;
/** Routes that are remembered; beyond that the oldest is forgotten. */
const ROUTES_MAX = 100_000;
/** Bounds of one try of a repeatable call that has a deadline, in milliseconds. */
const REPEATABLE_TRY_MS_MIN = 1_000;
const REPEATABLE_TRY_MS_MAX = 10_000;

export interface MasterCall {
  /** Name of the route, the same for all calls that have the same master. */
  readonly route: string;
  /** The replicas, from the configuration. */
  readonly candidates: readonly Addr[];
  readonly service: RpcService;
  readonly method: string;
  /** The candidate to begin with where the master of the route is not known, unless it gave no answer lately; by default any. */
  readonly guess?: Addr | undefined;
  /** Whether the call may be made again although the first one may have been carried out. */
  readonly idempotent: boolean;
  /** The request's bytes; the address that is called is part of it. */
  readonly encodeFor: (target: Addr) => Uint8Array;
  /** Where a refusal sends the caller, null if nowhere. */
  readonly redirectOf: (body: Uint8Array) => Addr | null;
  readonly signal?: AbortSignal | undefined;
  /** How long one try may go without an answer, in milliseconds. */
  readonly timeout_ms?: number;
  /** When all tries together must have ended, by `performance.now()`; Infinity: never. Replaces `timeout_ms`. */
  readonly until_ms?: number;
}

/** The answer, and who gave it. */
export interface MasterResponse extends RpcReply {
  readonly addr: Addr;
}

interface Remembered {
  readonly addr: Addr;
  readonly since_ms: number;
  readonly until_ms: number;
}

export interface MasterClientOptions {
  readonly now_ms?: () => number;
  readonly random?: () => number;
}

/** What one try came to. */
type Try = { readonly response: MasterResponse; readonly error?: undefined } | { readonly error: PhxError };

/** See the head of this file. Does not own the client that it is given. */
export class MasterClient {
  readonly #client: Pick<RpcClient, 'call'>;
  readonly #now_ms: () => number;
  readonly #random: () => number;
  readonly #masters = new Map<string, Remembered>();
  /** When an address gave no answer, by `ip:port`: what was known to be led there is no more. */
  readonly #markUnreachable = new Map<string, number>();

  constructor(client: Pick<RpcClient, 'call'>, options: MasterClientOptions = {}) {
    this.#client = client;
    this.#now_ms = options.now_ms ?? (() => performance.now());
    this.#random = options.random ?? Math.random;
  }

  /**
   * Calls the master of the route. Resolves to its answer, or to the last refusal (NOT_MASTER, NO_MASTER, SVR_BLOCK,
   * and SYS where the call may be made again) if no replica answers better. Throws what `RpcClient.call` throws if the last
   * try got no answer, and at once if the call is not idempotent and may have been carried out; CONFIG if there are no
   * candidates.
   */
  async call(call: MasterCall): Promise<MasterResponse> {
    const { candidates, route } = call;
    if (candidates.length === 0) throw new PhxError('CONFIG', `no replicas are configured for ${route}`);
    const known = this.cachedMaster(route);
    let next = known ?? this.#first(call);
    // The remembered address may lie outside the configuration that is valid now: it costs no try.
    const tries = candidates.length + (known === null ? 0 : 1);
    for (let left = tries; ; left -= 1) {
      const target = next;
      const outcome = await this.#try(call, target);
      const error = outcome.error;
      if (error !== undefined) {
        if (!isUnreached(error)) throw error;
        this.markUnreachable(target);
        if (!mayTryAgain(call, error) || left === 1 || isExpired(call.until_ms)) throw error;
        next = this.#anyBut(candidates, target);
        continue;
      }
      const { response } = outcome;
      if (!sendsElsewhere(call, response.result)) {
        if (response.result === RetCode.OK) this.#remember(route, target);
        return response;
      }
      // A failure says nothing about who leads.
      if (response.result !== RetCode.SYS) this.forget(route, target);
      if (left === 1 || isExpired(call.until_ms)) return response;
      next = this.#redirection(call, response) ?? this.#anyBut(candidates, target);
    }
  }

  /** Calls one replica, whoever leads. Throws what `RpcClient.call` throws. */
  callAt(addr: Addr, service: RpcService, method: string, body: Uint8Array, signal?: AbortSignal): Promise<RpcReply> {
    return this.#client.call(addr, service, method, body, { signal });
  }

  async #try(call: MasterCall, addr: Addr): Promise<Try> {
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

  /** The replica that a refusal names, as it stands in the configuration; others are not believed. */
  #redirection({ candidates, redirectOf }: MasterCall, { result, body }: MasterResponse): Addr | null {
    const named = result === RetCode.NOT_MASTER ? redirectOf(body) : null;
    return candidates.find(({ ip, port }) => ip === named?.ip && port === named.port) ?? null;
  }

  /** With whom to begin where the master is not known. */
  #first({ candidates, guess }: MasterCall): Addr {
    const since_ms = this.#now_ms() - SHUN_MS;
    const answers = (addr: Addr): boolean =>
      (this.#markUnreachable.get(nameOf(addr)) ?? Number.NEGATIVE_INFINITY) < since_ms;
    if (guess !== undefined && answers(guess)) return guess;
    const answering = candidates.filter(answers);
    return this.#anyBut(answering.length === 0 ? candidates : answering, null);
  }

  /** The one after `failed` in the list, so that all get their turn; a random one to begin with. */
  #anyBut(candidates: readonly Addr[], failed: Addr | null): Addr {
    const at = failed === null ? -1 : candidates.findIndex(({ ip, port }) => ip === failed.ip && port === failed.port);
    const index = at === -1 ? Math.floor(this.#random() * candidates.length) : (at + 1) % candidates.length;
    const candidate = candidates[index];
    if (candidate === undefined) throw new PhxError('CONFIG', 'no replicas are configured');
    return candidate;
  }

  /** The master of a route, or null if it is not known. */
  cachedMaster(route: string): Addr | null {
    const remembered = this.#masters.get(route);
    if (remembered === undefined || remembered.until_ms <= this.#now_ms()) return null;
    const { addr, since_ms } = remembered;
    return since_ms > (this.#markUnreachable.get(nameOf(addr)) ?? Number.NEGATIVE_INFINITY) ? addr : null;
  }

  /** `addr` does not lead; another call may have learned meanwhile who does. */
  forget(route: string, addr: Addr): void {
    const remembered = this.#masters.get(route)?.addr;
    if (remembered?.ip === addr.ip && remembered.port === addr.port) this.#masters.delete(route);
  }

  /** `addr` gave no answer: it counts as the master of no route, until it answers for one again. */
  markUnreachable(addr: Addr): void {
    this.#markUnreachable.set(nameOf(addr), this.#now_ms());
  }

  #remember(route: string, addr: Addr): void {
    if (this.cachedMaster(route) === addr) return;
    const now_ms = this.#now_ms();
    // Entered anew, it is the youngest in the order of the map.
    this.#masters.delete(route);
    this.#masters.set(route, { addr, since_ms: now_ms, until_ms: now_ms + REMEMBER_MS * (1 + this.#random() / 2) });
    const [oldest] = this.#masters.keys();
    if (this.#masters.size > ROUTES_MAX && oldest !== undefined) this.#masters.delete(oldest);
  }
}

/**
 * The timeout of one try of a call that must end at `until_ms`, in milliseconds. A call that may be repeated spends half of
 * its remaining time on a try, so that a frozen replica leaves time for the others.
 */
export function attemptTimeoutMs(until_ms: number, idempotent: boolean): number {
  const left_ms = Math.max(1, Math.ceil(until_ms - performance.now()));
  if (!idempotent) return left_ms;
  return Math.min(left_ms, Math.max(Math.ceil(left_ms / 2), REPEATABLE_TRY_MS_MIN), REPEATABLE_TRY_MS_MAX);
}

/** Whether a deadline by `performance.now()` leaves no time for a try. Timers may fire a millisecond early. */
export function isExpired(until_ms: number | undefined): boolean {
  return until_ms !== undefined && until_ms - performance.now() < 1;
}

function nameOf({ ip, port }: Addr): string {
  return `${ip}:${port}`;
}

function isUnreached({ code }: PhxError): boolean {
  return code === 'RPC_CONNECT' || code === 'RPC_IO' || code === 'RPC_TIMEOUT';
}

function mayTryAgain({ idempotent }: MasterCall, { code }: PhxError): boolean {
  return code === 'RPC_CONNECT' || idempotent;
}

/** Whether another replica may do better. One that failed may have carried out the call all the same. */
function sendsElsewhere({ idempotent }: MasterCall, result: number): boolean {
  return isWrongReplica(result) || (result === RetCode.SYS && idempotent);
}

/** Whether an answer says that a replica did nothing, and that another one may lead. */
export function isWrongReplica(result: number): boolean {
  return result === RetCode.NOT_MASTER || result === RetCode.NO_MASTER || result === RetCode.SVR_BLOCK;
}
