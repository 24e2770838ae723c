/**
 * Long polling: a Get on an empty queue waits at the store, so that a new item is delivered at once. A C++ store, or
 * one that has reached its limit of waiting Gets, answers immediately. The consumer then pauses as configured.
 */

import type { Addr } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { type GetOutcome, type OneGet, routeKey, type StoreClient } from '../../store_client/store_client.js';

/** How long a Get waits for items. It must stay well below the RPC timeout. */
export const GET_WAIT_MS = 2_000;

/**
 * How long a Get waits while items are in flight. It is short, because items that finish meanwhile are acknowledged
 * only by the next Get. For comparison, the store replicates acknowledgements every 500 ms.
 */
const GET_WAIT_IN_FLIGHT_MS = 250;

/**
 * Maximum number of Gets in a shared request (a GetMany, which polls several queues). When one Get returns items, all
 * the others must be resent, so large requests waste work.
 */
const SHARED_GETS_MAX = 32;

/**
 * All shared requests have a common deadline (see `#alignedWaitMs`), but their responses arrive one by one. The Gets
 * that follow are collected for this long, so that they can share a request again.
 */
const BATCH_MS = 10;
/**
 * A Get that starts within this time after the common deadline is assumed to follow an expired shared request, and
 * waits `BATCH_MS` for other Gets.
 */
const DEADLINE_SLACK_MS = 200;

/** A queue is `busy` with items in flight, `idle` without any, and `quiet` after several empty long polls. */
export type Activity = 'busy' | 'idle' | 'quiet';

/** The outcome of a long poll. */
export interface PollOutcome extends GetOutcome {
  /** True if the store parked the Get, so that the next Get needs no pause. */
  readonly waited: boolean;
}

/** One queue's Get in a shared request. */
interface SharedGet extends OneGet {
  readonly signal: AbortSignal;
  readonly settle: (outcome: PollOutcome) => void;
}

const ABORTED: PollOutcome = { ret: RetCode.SYS, response: undefined, waited: false };

/**
 * Sends long-polling Gets. Quiet queues with the same master share a GetMany request, which returns as soon as one of
 * them has items. Busy and idle queues each send their own request.
 */
export class LongPoll {
  readonly #client: Pick<StoreClient, 'get' | 'getMany' | 'masterForGetMany'>;
  readonly #now_ms: () => number;
  /** Gets that wait to be sent together, by the address of their master. */
  readonly #batches = new Map<string, SharedGet[]>();

  constructor(
    client: Pick<StoreClient, 'get' | 'getMany' | 'masterForGetMany'>,
    now_ms: () => number = () => performance.now(),
  ) {
    this.#client = client;
    this.#now_ms = now_ms;
  }

  /** Sends a Get to the queue's master. Never rejects. */
  get(get: OneGet, activity: Activity, signal: AbortSignal): Promise<PollOutcome> {
    const master = activity === 'quiet' ? this.#client.masterForGetMany(routeKey(get.route)) : null;
    if (master === null)
      return this.#sendSingle(get, activity === 'busy' ? GET_WAIT_IN_FLIGHT_MS : GET_WAIT_MS, signal);
    if (signal.aborted) return Promise.resolve(ABORTED);
    return new Promise((resolve) => {
      const onAbort = (): void => resolve(ABORTED);
      signal.addEventListener('abort', onAbort, { once: true });
      const settle = (outcome: PollOutcome): void => {
        signal.removeEventListener('abort', onAbort);
        resolve(outcome);
      };
      this.#addToBatch(master, { signal, settle, ...get });
    });
  }

  async #sendSingle({ route, request }: OneGet, wait_ms: number, signal: AbortSignal): Promise<PollOutcome> {
    const sent_ms = this.#now_ms();
    const outcome = await this.#client.get(route, { wait_ms, ...request }, signal);
    return { waited: wasParked(this.#now_ms() - sent_ms, wait_ms), ...outcome };
  }

  #addToBatch(master: Addr, member: SharedGet): void {
    const key = `${master.ip}:${master.port}`;
    const members = this.#batches.get(key);
    if (members !== undefined) {
      members.push(member);
      return;
    }
    this.#batches.set(key, [member]);
    const flush = (): void => {
      const batch = (this.#batches.get(key) ?? []).filter(({ signal }) => !signal.aborted);
      this.#batches.delete(key);
      for (let at = 0; at < batch.length; at += SHARED_GETS_MAX) {
        void this.#sendShared(master, batch.slice(at, at + SHARED_GETS_MAX));
      }
    };
    setTimeout(flush, this.#now_ms() % GET_WAIT_MS < DEADLINE_SLACK_MS ? BATCH_MS : 0);
  }

  async #sendShared(master: Addr, members: readonly SharedGet[]): Promise<void> {
    const sent_ms = this.#now_ms();
    const wait_ms = this.#alignedWaitMs();
    const all_aborted = new AbortController();
    let left = members.length;
    const onAbort = (): void => {
      left -= 1;
      if (left === 0) all_aborted.abort();
    };
    for (const { signal } of members) signal.addEventListener('abort', onAbort, { once: true });
    const gets = members.map(({ route, request }) => ({ route, request: { wait_ms, ...request } }));
    const outcomes = await this.#client.getMany(master, gets, all_aborted.signal);
    for (const { signal } of members) signal.removeEventListener('abort', onAbort);
    const was_parked = wasParked(this.#now_ms() - sent_ms, wait_ms);
    // If one queue got items or an error, the others returned early because of it and need no pause.
    const waited = was_parked || outcomes.some((outcome) => outcome?.response?.items.length !== 0);
    for (const [index, member] of members.entries()) {
      const outcome = outcomes[index] ?? null;
      if (outcome !== null) member.settle({ waited, ...outcome });
      else void this.#sendSingle(member, GET_WAIT_MS, member.signal).then(member.settle);
    }
  }

  /**
   * Returns the wait of a shared request, 1 to 3 s. The wait ends at a multiple of `GET_WAIT_MS`, so that all shared
   * requests end together and their next Gets can be batched.
   */
  #alignedWaitMs(): number {
    const left_ms = GET_WAIT_MS - (this.#now_ms() % GET_WAIT_MS);
    return Math.ceil(left_ms < GET_WAIT_MS / 2 ? left_ms + GET_WAIT_MS : left_ms);
  }
}

/** Estimates from a response's delay whether the store parked the Get rather than answering at once. */
export function wasParked(elapsed_ms: number, wait_ms: number): boolean {
  return elapsed_ms >= wait_ms / 2;
}
