/** Tracks the claims with work that share a transaction, because the failure of one can undo the others. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { PhxQueueError } from '../../sdk/base/errors.js';
import type { ClaimCall, Claims } from '../../sdk/leases/claims.js';

interface Call extends ClaimCall {
  readonly claims: Claims;
  readonly marker: string;
}

/** The markers of the claims whose work has called the running code. */
const enclosing_markers = new AsyncLocalStorage<readonly string[]>();
/** The members of each transaction by its first marker. An adapter cannot be the key, because each call may have its own. */
const TRANSACTIONS = new Map<string, WeakRef<Set<Member>>>();
/** No event marks the end of a transaction, so its entry lasts as long as one of its messages. */
const KEPT = new WeakMap<Claims, Set<Member>[]>();
const CLEANUP = new FinalizationRegistry<string>((key) => {
  if (TRANSACTIONS.get(key)?.deref() === undefined) TRANSACTIONS.delete(key);
});

function membersOf(first_marker: string): Set<Member> {
  let members = TRANSACTIONS.get(first_marker)?.deref();
  if (members === undefined) {
    members = new Set();
    TRANSACTIONS.set(first_marker, new WeakRef(members));
    CLEANUP.register(members, first_marker);
  }
  return members;
}

/** A claim that is running in a transaction, or whose writes wait for its commit. */
export class Member {
  /** Whether its statements may alternate with those of another claim, so that no savepoint can separate them. */
  is_concurrent = false;
  readonly #call: Call;
  readonly #members: Set<Member>;
  readonly #enclosing = enclosing_markers.getStore() ?? [];
  readonly #nested = new Set<Member>();
  #loss: PhxQueueError | undefined;

  constructor(call: Call, first_marker: string) {
    this.#call = call;
    this.#members = membersOf(first_marker);
    for (const other of this.#members) {
      if (!other.#is_running) continue;
      if (this.#enclosing.includes(other.#call.marker)) other.#nested.add(this);
      else [this.is_concurrent, other.is_concurrent] = [true, true];
    }
    this.#members.add(this);
    KEPT.set(call.claims, [this.#members, ...(KEPT.get(call.claims) ?? [])]);
  }

  get #is_running(): boolean {
    return this.#call.claims.running.has(this.#call);
  }

  /** Calls the claim's work. */
  run(work: () => unknown): unknown {
    return enclosing_markers.run([...this.#enclosing, this.#call.marker], work);
  }

  /** Throws if another claim has undone this one, or if a nested claim has failed, which the next delivery would skip. */
  check(): void {
    if (this.#loss !== undefined) throw this.#loss;
    for (const each of this.#nested) {
      const failure = this.#call.claims.failureOf(each.#call);
      if (failure !== undefined && each.#call.claims === this.#call.claims) throw failure.error;
    }
  }

  /** Removes a claim that has no writes to lose. */
  leave(): void {
    this.#members.delete(this);
  }

  /** Removes a failed claim, and prevents the ack of the claims that its rollback has undone. */
  noteRollback(scope: 'savepoint' | 'transaction', cause: unknown): void {
    this.leave();
    const problem = 'another claim has rolled back the transaction of this one: await the claims one at a time';
    for (const other of scope === 'savepoint' ? this.#nested : this.#members) {
      // A nested claim of the same message is a part of the work whose error the caller gets.
      const is_own = this.#nested.has(other) && other.#call.claims === this.#call.claims;
      if (!this.#members.delete(other) || is_own) continue;
      other.#loss = new PhxQueueError('rolled_back', problem, { cause });
      if (!other.#is_running) other.#call.claims.noteFailure(other.#call, other.#loss);
    }
  }
}
