/**
 * `inbox.claim` with a pool or an ORM's main object: runs a message's work once, in a transaction that the claim opens.
 *
 * In the normal case, the library begins a transaction, and the claim inserts its rows, calls `work`, and confirms that the
 * transaction can still commit. The library then commits, and the call resolves to true. A later delivery finds the rows,
 * commits without calling `work`, and resolves to false.
 *
 * Every error prevents the ack, even if the handler catches it, until a call with the same name in the same step succeeds. The
 * exception is a *decline*: an error of `work` itself, after which the claim is known not to have committed. A handler that
 * catches it, as for a declined payment, has chosen to finish the message without those writes.
 */
import { argumentError } from '../../sdk/base/errors.js';
import { adapt, type Transaction } from '../transactions.js';
import type { PreparedClaim } from './claim_arguments.js';
import { checkRepeated, confirm, endedTransactionError, needsLease } from './claim_checks.js';
import { ANY_MARKER, hasMarker, recordClaim, statusOfTransaction } from './claim_statements.js';
import { ClaimInTransaction } from './claim_transaction.js';
import type { Transact } from './databases.js';

/** How the body of a transaction has ended. `committed` means that the work has run COMMIT itself, and has then returned. */
type Outcome = 'repeated' | 'intact' | 'committed';

/** Opens a transaction, runs `work` in it if the claim is new, and commits. Resolves to whether `work` has run. */
export async function claimInOwnTransaction(
  claim: PreparedClaim,
  transact: Transact,
  work: (tx: Transaction) => unknown,
): Promise<boolean> {
  const { claims } = claim;
  const body = new TransactionBody(claim, work);
  claims.guardStep(claim);
  claims.running.add(claim);
  try {
    ClaimInTransaction.noteSeparate(claim);
    const [commit] = await Promise.allSettled([transact((tx) => body.start(tx))]);
    // A library may settle while the body still runs, hide its error, or replace it with that of the rollback.
    const outcome = await body.outcome;
    if (commit.status === 'rejected') throw commit.reason;
    if (outcome === undefined) throw argumentError('the method transaction of an adapter must call its first argument');
    // The rest of the work has committed too, so the next delivery skips it. This error shows the mistake.
    if (outcome === 'committed') throw endedTransactionError();
    claims.noteSuccess(claim);
    return outcome === 'intact';
  } catch (error) {
    body.noteRollback(error);
    if (!(await body.isDeclined(transact))) claims.noteFailure(claim, error);
    throw error;
  } finally {
    claims.running.delete(claim);
  }
}

/** What a claim does between the BEGIN and the COMMIT of its library. */
class TransactionBody {
  /** Undefined until the library has begun a transaction. */
  outcome: Promise<Outcome> | undefined;
  readonly #claim: PreparedClaim;
  readonly #work: (tx: Transaction) => unknown;
  readonly #needs_lease: boolean;
  /** Tracks the further claims that the work makes on `tx`. */
  #in_transaction: ClaimInTransaction | undefined;
  /** Set once the work has thrown. `was_open` says that the claim was then still part of its open transaction. */
  #thrown: { readonly xid: string; readonly was_open: boolean } | undefined;

  constructor(claim: PreparedClaim, work: (tx: Transaction) => unknown) {
    this.#claim = claim;
    this.#work = work;
    this.#needs_lease = needsLease(claim);
  }

  /** Runs the body. An adapter that retries its transaction calls this again, and the last call counts. */
  start(tx: Transaction): Promise<Outcome> {
    this.noteRollback(undefined);
    this.#thrown = undefined;
    this.outcome = this.#run(tx);
    return this.outcome;
  }

  /** Fails the claims of other messages that the work has made on `tx`, because they have lost their writes too. */
  noteRollback(cause: unknown): void {
    this.#in_transaction?.noteRollback('transaction', cause);
    this.#in_transaction = undefined;
  }

  /** Whether the work has thrown, and nothing of it has committed. Call it once the library has ended the transaction. */
  async isDeclined(transact: Transact): Promise<boolean> {
    if (this.#thrown === undefined) return false;
    const { xid, was_open } = this.#thrown;
    if (was_open) return true;
    // Usually a query of the work has failed, which makes the marker unreadable. But the work may also have committed.
    let status: unknown;
    const readStatus = async (tx: Transaction): Promise<void> => {
      status = await statusOfTransaction(adapt('inbox.claim', tx), xid);
    };
    await Promise.allSettled([transact(readStatus)]);
    return status === 'aborted';
  }

  async #run(tx: Transaction): Promise<Outcome> {
    const request = { database: adapt('inbox.claim', tx), ...this.#claim };
    const recorded = await recordClaim(request, ANY_MARKER);
    if (recorded.outcome !== 'new') {
      checkRepeated(this.#claim);
      return 'repeated';
    }
    const in_transaction = new ClaimInTransaction(this.#claim, recorded);
    this.#in_transaction = in_transaction;
    try {
      await in_transaction.runWork(() => this.#work(tx));
    } catch (error) {
      this.#thrown = { xid: recorded.xid, was_open: await hasMarker(request) };
      throw error;
    }
    // A nested claim that has failed must be repeated, so this claim's work does not count as finished.
    in_transaction.checkOtherClaims();
    return confirm(request, this.#needs_lease);
  }
}
