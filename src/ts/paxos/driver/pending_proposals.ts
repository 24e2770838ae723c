/** The proposals whose outcome somebody waits for. */
import { type ErrorCode, PhxError } from '../../errors.js';
import type { Refusal } from '../core/types.js';
import { paxos_events } from '../events.js';
import type { Applied } from '../replicated_log.js';

interface Waiter {
  readonly group: number;
  /** 0 where nobody wants to know. */
  readonly began_ms: number;
  readonly resolve: (applied: Applied) => void;
  readonly reject: (error: PhxError) => void;
}

const REFUSALS: Readonly<Record<Refusal, string>> = {
  NOT_MASTER: 'this replica does not lead the group',
  NO_MASTER: 'no replica is known to lead the group',
  PROPOSE_TIMEOUT: 'not chosen in time; it may still be',
  PROPOSE_FAST_REJECT: 'too many proposals wait',
  SIZE_TOO_LARGE: 'the command exceeds its size limit',
  MEMBERS_PENDING: 'another change of the members is on its way',
  MEMBERS_INVALID: 'the members cannot be changed so',
  MEMBERS_LAGS: 'the replica that shall vote has not caught up',
};

export class Waiters {
  readonly #waiters = new Map<number, Waiter>();
  #proposals = 0;

  /** A new proposal; `applied` settles when `resolve`, `refuse`, `rejectGroup` or `rejectAll` says so. */
  add(group: number): { readonly id: number; readonly applied: Promise<Applied> } {
    this.#proposals += 1;
    const id = this.#proposals;
    const began_ms = paxos_events.propose_end.active ? performance.now() : 0;
    const applied = new Promise<Applied>((resolve, reject) => {
      this.#waiters.set(id, { group, began_ms, resolve, reject });
    });
    return { id, applied };
  }

  resolve(proposal: number, applied: Applied): void {
    this.#take(proposal, 'OK')?.resolve(applied);
  }

  refuse(proposal: number, reason: Refusal): void {
    this.#take(proposal, reason)?.reject(refusalError(reason));
  }

  /** Those who wait for the outcome of proposals to this group. */
  rejectGroup(group: number, error: PhxError): void {
    for (const [proposal, waiter] of [...this.#waiters]) {
      if (waiter.group === group) this.#take(proposal, error.code)?.reject(error);
    }
  }

  rejectAll(error: PhxError): void {
    for (const proposal of [...this.#waiters.keys()]) this.#take(proposal, error.code)?.reject(error);
  }

  /** Undefined if it was given up before. */
  #take(proposal: number, result: 'OK' | ErrorCode): Waiter | undefined {
    const waiter = this.#waiters.get(proposal);
    this.#waiters.delete(proposal);
    if (waiter !== undefined && waiter.began_ms > 0) {
      const { group, began_ms } = waiter;
      paxos_events.propose_end.publish({ group, result, elapsed_ms: performance.now() - began_ms });
    }
    return waiter;
  }
}

export function refusalError(reason: Refusal): PhxError {
  const code: ErrorCode = reason;
  const retryable = reason !== 'SIZE_TOO_LARGE' && reason !== 'MEMBERS_INVALID';
  return new PhxError(code, REFUSALS[reason], { retryable });
}
