/**
 * Gets ask their store to wait for items where there are none, so that an item of an idle queue is handled as soon as it is there.
 * A store that does not know this (one of the original), or has no room for a further one that waits, answers at once; then
 * the consumer pauses as it is configured.
 */

import type { Addr } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { type GetOutcome, type OneGet, routeKey, type StoreClient } from '../../store_client/store_client.js';

/** How long a Get waits for items, in milliseconds; well within the time that a call may take. */
export const GET_WAIT_MS = 2_000;

/**
 * The same while items are in flight: what is done with meanwhile is acknowledged behind it. Acknowledgements reach the other replicas
 * every 500 ms.
 */
const GET_WAIT_IN_FLIGHT_MS = 250;

/** Gets in one request. Whenever one of them has items, all others are sent again. */
const GETS_TOGETHER = 32;

/** Requests that waited for their whole time are answered one soon after the other: their queues gather for so long, in milliseconds. */
const GATHER_MS = 10;
/** So long after the common end of all requests, in milliseconds, an answer may come that nothing else has brought about. */
const ENDING_MS = 200;

/** What is known of a queue: it has items in flight, none, or has had none for a while. */
export type Activity = 'busy' | 'idle' | 'quiet';

/** What a Get came back with. */
export interface PollOutcome extends GetOutcome {
  /** The store let the queue wait for items: no pause is needed before the next Get. */
  readonly waited: boolean;
}

/** A Get that goes with others. */
interface Member extends OneGet {
  readonly signal: AbortSignal;
  readonly settle: (outcome: PollOutcome) => void;
}

const GIVEN_UP: PollOutcome = { ret: RetCode.SYS, response: undefined, waited: false };

/**
 * Asks for items, and waits for them at the store. Queues that have had nothing for a while are asked together, one request for many; it
 * is answered as soon as one of them has something. Busy ones have their own requests.
 */
export class LongPoll {
  readonly #client: Pick<StoreClient, 'get' | 'getMany' | 'masterForManyGets'>;
  readonly #now_ms: () => number;
  /** By address of the master: Gets that are about to leave. */
  readonly #gathering = new Map<string, Member[]>();

  constructor(
    client: Pick<StoreClient, 'get' | 'getMany' | 'masterForManyGets'>,
    now_ms: () => number = () => performance.now(),
  ) {
    this.#client = client;
    this.#now_ms = now_ms;
  }

  /** Sends a Get to the queue's master. Never rejects. */
  get(get: OneGet, activity: Activity, signal: AbortSignal): Promise<PollOutcome> {
    const master = activity === 'quiet' ? this.#client.masterForManyGets(routeKey(get.route)) : null;
    if (master === null) return this.#alone(get, activity === 'busy' ? GET_WAIT_IN_FLIGHT_MS : GET_WAIT_MS, signal);
    if (signal.aborted) return Promise.resolve(GIVEN_UP);
    return new Promise((resolve) => {
      const onAbort = (): void => resolve(GIVEN_UP);
      signal.addEventListener('abort', onAbort, { once: true });
      const settle = (outcome: PollOutcome): void => {
        signal.removeEventListener('abort', onAbort);
        resolve(outcome);
      };
      this.#gather(master, { signal, settle, ...get });
    });
  }

  async #alone({ route, request }: OneGet, wait_ms: number, signal: AbortSignal): Promise<PollOutcome> {
    const asked_ms = this.#now_ms();
    const outcome = await this.#client.get(route, { wait_ms, ...request }, signal);
    return { waited: wasHeldBack(this.#now_ms() - asked_ms, wait_ms), ...outcome };
  }

  #gather(master: Addr, member: Member): void {
    const key = `${master.ip}:${master.port}`;
    const members = this.#gathering.get(key);
    if (members !== undefined) {
      members.push(member);
      return;
    }
    this.#gathering.set(key, [member]);
    const leave = (): void => {
      const gathered = (this.#gathering.get(key) ?? []).filter(({ signal }) => !signal.aborted);
      this.#gathering.delete(key);
      for (let at = 0; at < gathered.length; at += GETS_TOGETHER) {
        void this.#together(master, gathered.slice(at, at + GETS_TOGETHER));
      }
    };
    setTimeout(leave, this.#now_ms() % GET_WAIT_MS < ENDING_MS ? GATHER_MS : 0);
  }

  async #together(master: Addr, members: readonly Member[]): Promise<void> {
    const asked_ms = this.#now_ms();
    const wait_ms = this.#untilEndMs();
    const given_up = new AbortController();
    let left = members.length;
    const onAbort = (): void => {
      left -= 1;
      if (left === 0) given_up.abort();
    };
    for (const { signal } of members) signal.addEventListener('abort', onAbort, { once: true });
    const gets = members.map(({ route, request }) => ({ route, request: { wait_ms, ...request } }));
    const outcomes = await this.#client.getMany(master, gets, given_up.signal);
    for (const { signal } of members) signal.removeEventListener('abort', onAbort);
    const held_back = wasHeldBack(this.#now_ms() - asked_ms, wait_ms);
    // Those that got nothing were answered early for the sake of others.
    const waited = held_back || outcomes.some((outcome) => outcome?.response?.items.length !== 0);
    for (const [position, member] of members.entries()) {
      const outcome = outcomes[position] ?? null;
      if (outcome !== null) member.settle({ waited, ...outcome });
      else void this.#alone(member, GET_WAIT_MS, member.signal).then(member.settle);
    }
  }

  /** All requests end at the same times, wherever they began: so their queues find together. 1 to 3 s. */
  #untilEndMs(): number {
    const left_ms = GET_WAIT_MS - (this.#now_ms() % GET_WAIT_MS);
    return Math.ceil(left_ms < GET_WAIT_MS / 2 ? left_ms + GET_WAIT_MS : left_ms);
  }
}

/** Whether the store held an empty answer back that came `elapsed_ms` after a Get with `wait_ms`. */
export function wasHeldBack(elapsed_ms: number, wait_ms: number): boolean {
  return elapsed_ms >= wait_ms / 2;
}
