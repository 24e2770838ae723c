/**
 * Tracks the claims with work that run in one transaction, because the failure of one can undo the others.
 *
 * Each transaction has a list of the claims whose writes it may still lose. A claim joins the list after its first statement.
 * Normally it stays there after its call has ended, because nothing reports the commit. It leaves the list earlier if it turns
 * out to be a repetition, if it fails, or if the rollback of another claim undoes it. In the last case it must fail too:
 * a running claim throws after its work, and a finished one prevents the ack of its message.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { argumentError, PhxQueueError } from '../../sdk/base/errors.js';
import type { Claims } from '../../sdk/leases/claims.js';
import type { PreparedClaim } from './claim_arguments.js';
import type { Recorded } from './claim_statements.js';

/**
 * How a claim relates to the others of its transaction. It starts as the `first` or as a `later` one. It becomes `concurrent`
 * for good if it runs at the same time as another claim, and neither is inside the other's work.
 */
export type Position = 'first' | 'later' | 'concurrent';

/** What a failed claim has rolled back: only its own savepoint, or the whole transaction. */
export type RollbackScope = 'savepoint' | 'transaction';

/** The claims whose work has called the running code. */
const enclosing_claims = new AsyncLocalStorage<readonly ClaimInTransaction[]>();
/** The list of each transaction, by its first marker. An adapter cannot be the key, because each call may have its own. */
const LISTS = new Map<string, WeakRef<Set<ClaimInTransaction>>>();
/** No event marks the end of a transaction, so this keeps its list alive for as long as one of its deliveries exists. */
const LISTS_OF_DELIVERY = new WeakMap<Claims, Set<ClaimInTransaction>[]>();
const CLEANUP = new FinalizationRegistry<string>((key) => {
  if (LISTS.get(key)?.deref() === undefined) LISTS.delete(key);
});

function listOf(first_marker: string): Set<ClaimInTransaction> {
  let list = LISTS.get(first_marker)?.deref();
  if (list === undefined) {
    list = new Set();
    LISTS.set(first_marker, new WeakRef(list));
    CLEANUP.register(list, first_marker);
  }
  return list;
}

/** A claim that is running in a transaction, or whose writes wait for its commit. */
export class ClaimInTransaction {
  /** The transaction's id. */
  readonly xid: string;
  #position: Position;
  readonly #claim: PreparedClaim;
  readonly #list: Set<ClaimInTransaction>;
  readonly #enclosing = enclosing_claims.getStore() ?? [];
  /** The claims that this one's work has made in the same transaction, at any depth. */
  readonly #nested = new Set<ClaimInTransaction>();
  /** The claims that this one's work has made in transactions of their own, at any depth. */
  readonly #separate: PreparedClaim[] = [];
  /** Set once the rollback of another claim has undone this one. */
  #undone_error: PhxQueueError | undefined;

  /** Joins the transaction's list. The second argument is the result of the claim's first statement. */
  constructor(claim: PreparedClaim, { outcome, xid, first_marker }: Recorded) {
    this.xid = xid;
    this.#position = outcome === 'unrecorded' ? 'later' : 'first';
    this.#claim = claim;
    this.#list = listOf(first_marker);
    for (const other of this.#list) {
      if (!other.#is_running) continue;
      if (this.#enclosing.includes(other)) {
        other.#nested.add(this);
      } else {
        this.#position = 'concurrent';
        other.#position = 'concurrent';
      }
    }
    this.#list.add(this);
    LISTS_OF_DELIVERY.set(claim.claims, [this.#list, ...(LISTS_OF_DELIVERY.get(claim.claims) ?? [])]);
  }

  /** Tells the enclosing claims of one that opens its own transaction. Throws if it would wait for the row of one of them. */
  static noteSeparate(claim: PreparedClaim): void {
    const enclosing = (enclosing_claims.getStore() ?? []).filter(
      (each) => each.#is_running && each.#claim.claims === claim.claims,
    );
    for (const each of enclosing) each.#separate.push(claim);
    if (enclosing.some((each) => each.#claim.key === claim.key)) {
      throw argumentError('inbox.claim is called inside its own work: give each claim its own name');
    }
  }

  /** The present position. Another claim can change it at any `await`. */
  get position(): Position {
    return this.#position;
  }

  get #is_running(): boolean {
    return this.#claim.claims.running.has(this.#claim);
  }

  /** Calls the claim's work in such a way that the claims inside it are recognised as nested. */
  runWork(work: () => unknown): unknown {
    return enclosing_claims.run([...this.#enclosing, this], work);
  }

  /** Throws if another claim has undone this one, or if `checkNestedClaims` does. */
  checkOtherClaims(): void {
    if (this.#undone_error !== undefined) throw this.#undone_error;
    this.checkNestedClaims();
  }

  /** Throws if a nested claim of the same delivery has failed. The next delivery would skip it together with this claim's work. */
  checkNestedClaims(): void {
    const nested = [...this.#nested].filter((each) => this.#hasSameDelivery(each)).map((each) => each.#claim);
    for (const claim of [...nested, ...this.#separate]) {
      const failure = this.#claim.claims.failureOf(claim);
      if (failure !== undefined) throw failure.error;
    }
  }

  /** Leaves the transaction's list, because the claim has no writes to lose. */
  leave(): void {
    this.#list.delete(this);
  }

  /** Removes this failed claim from the list, and fails the other claims that its rollback has undone. */
  noteRollback(scope: RollbackScope, cause: unknown): void {
    this.leave();
    const problem = 'another claim has rolled back the transaction of this one: await the claims one at a time';
    for (const other of scope === 'savepoint' ? this.#nested : this.#list) {
      const was_listed = this.#list.delete(other);
      // A nested claim of the same delivery is a part of the work whose error the caller gets, so it needs no error of its own.
      const is_part_of_work = this.#nested.has(other) && this.#hasSameDelivery(other);
      if (!was_listed || is_part_of_work) continue;
      other.#undone_error = new PhxQueueError('rolled_back', problem, { cause });
      if (!other.#is_running) other.#claim.claims.noteFailure(other.#claim, other.#undone_error);
    }
  }

  #hasSameDelivery(other: ClaimInTransaction): boolean {
    return other.#claim.claims === this.#claim.claims;
  }
}
