/**
 * `inbox.claim` with a transaction and `work`: runs a message's work once, in a transaction that the application commits.
 *
 * In the normal case, the call inserts the claim into the inbox's table, calls `work`, confirms that the transaction can still
 * commit, and resolves to true. The application then commits the claim together with the writes. A later delivery finds the
 * claim, and resolves to false without calling `work`. The rest of this file keeps a claim from committing without all of
 * its work, and a message from being acknowledged after its writes were lost. The exception is an error of `work` itself:
 * a handler that catches it, as for a declined payment, has chosen to finish the message without those writes.
 *
 * Terms:
 * - A claim is *named* if the caller has given it a name, so that one message can have several. Otherwise its name is ''.
 * - A *marker* is a random text that a claim appends to a setting of its transaction. A rollback that removes the claim also
 *   removes its marker, and a failed query makes the setting unreadable. A claim thus stands if its marker is found.
 * - A message is *given back* once its handler has called `nack`, `release` or `postpone`. `lease.may_ack` is then false.
 * - A claim has a *position* in its transaction, which can have several claims, as for a batch. The `first` claim needs no
 *   savepoint. A `later` claim runs in one, so that its failure leaves the earlier claims intact. Two claims that run at the
 *   same time, neither inside the other's work, both become `concurrent`. No savepoint can separate their statements, so they
 *   open none. One that was opened while the claim was still `later` is ignored.
 *
 *     From         To           When
 *     starting     working      The claim is the transaction's first, and is new.
 *     starting     releasing    The claim is the transaction's first, and the inbox has it already.
 *     starting     recording    The transaction has an earlier claim, so `record` has changed nothing (`unrecorded`).
 *     recording    working      A second `record`, which follows the savepoint, finds that the claim is new.
 *     recording    releasing    The second `record` finds that the inbox has the claim already.
 *     working      confirming   `work` has returned.
 *     confirming   releasing    The checks of `confirm` have passed. Also, no other claim's rollback has undone this one,
 *                               and no claim of the same message has failed inside `work` and prevents the ack.
 *     releasing    (resolved)   The savepoint of a `later` claim is released. The result says whether `work` has run.
 *     any state    (rejected)   A statement, a check or `work` has thrown. The caller gets that error.
 *
 * The state in which an error occurs decides what else happens:
 *
 *     State                              `rollBack` runs   The error prevents the ack, even if the handler catches it
 *     starting                           no                yes
 *     working                            yes               only if the work has committed the claim
 *     recording, confirming, releasing   yes               yes
 *
 * `rollBack` normally undoes just a `later` claim. For a `first` or `concurrent` one, it aborts the whole transaction.
 *
 * The ack is possible again once a call with the same name, in the same step, has succeeded. A call that has not ended
 * prevents the ack too. Whatever prevents the ack also fails the workflow step in which the claim runs. The claims of a
 * step that has timed out prevent nothing, because that step has failed already.
 */
import { PhxQueueError } from '../../sdk/base/errors.js';
import type { Transaction } from '../transactions.js';
import type { Claim } from './claim_arguments.js';
import { checkRepeated, confirm, endedTransactionError, needsLease } from './claim_checks.js';
import { NO_MARKER, PREVENT_COMMIT, type Recorded, recordClaim, statusOfTransaction } from './claim_statements.js';
import { ClaimInTransaction, type RollbackScope } from './claim_transaction.js';

type State = 'starting' | 'recording' | 'working' | 'confirming' | 'releasing';

/** Is called and awaited once a claim is known to be new or repeated, before any work. Its error fails the claim. */
export type OnRecorded = (claim: Claim, recorded: Recorded) => Promise<unknown>;

/** Records a claim, and runs `work` if the claim is new. Resolves to whether `work` has run. It never commits. */
export async function claimWithWork(
  claim: Claim,
  work: (tx: Transaction) => unknown,
  onRecorded?: OnRecorded,
): Promise<boolean> {
  const { tx, database, claims } = claim;
  const needs_lease = needsLease(claim);
  claims.guardStep(claim);

  let state: State = 'starting';
  // This is set when the state `starting` ends.
  let in_transaction: ClaimInTransaction | undefined;
  claims.running.add(claim);
  try {
    // Only the database knows whether the transaction has a claim already. Most have none, and need just this statement.
    let recorded = await record(claim, NO_MARKER, onRecorded);
    in_transaction = new ClaimInTransaction(claim, recorded);

    if (recorded.outcome === 'unrecorded') {
      state = 'recording';
      if (in_transaction.position === 'later') await database.query(savepointOf(claim), []);
      recorded = await record(claim, recorded.first_marker, onRecorded);
      // The earlier claim's marker is gone, so the connection has left the transaction that the first statement saw.
      if (recorded.outcome === 'unrecorded') {
        throw new PhxQueueError('rolled_back', 'the transaction has ended before its claim: await the claim');
      }
    }

    const is_new = recorded.outcome === 'new';
    if (is_new) {
      state = 'working';
      await in_transaction.runWork(() => work(tx));
      state = 'confirming';
      // A nested claim that has failed must be repeated, so this claim's work does not count as finished.
      in_transaction.checkNestedClaims();
      if ((await confirm(claim, needs_lease)) === 'committed') throw endedTransactionError();
      in_transaction.checkOtherClaims();
    }

    state = 'releasing';
    if (!is_new) checkRepeated(claim);
    if (in_transaction.position === 'later') await database.query(`release ${savepointOf(claim)}`, []);
    // A new claim stays listed, because another claim can still roll its writes back. A repeated one has no writes.
    if (!is_new) in_transaction.leave();
    claims.noteSuccess(claim);
    return is_new;
  } catch (error) {
    if (state !== 'working') claims.noteFailure(claim, error);
    if (in_transaction !== undefined) {
      const scope = await rollBack(claim, in_transaction);
      // The other claims within that scope have lost their writes, so their messages must not be acknowledged.
      in_transaction.noteRollback(scope === 'ended' ? 'transaction' : scope, error);
      const has_committed =
        scope === 'ended' && (await statusOfTransaction(database, in_transaction.xid)) === 'committed';
      if (has_committed) claims.noteFailure(claim, error);
    }
    throw error;
  } finally {
    claims.running.delete(claim);
  }
}

/** Records the claim if the transaction's first marker is the expected one, and then calls `onRecorded`. */
async function record(claim: Claim, expected_marker: string, onRecorded: OnRecorded | undefined): Promise<Recorded> {
  const recorded = await recordClaim(claim, expected_marker);
  if (recorded.outcome !== 'unrecorded') await onRecorded?.(claim, recorded);
  return recorded;
}

/**
 * Makes sure that a caller who catches a claim's error cannot commit half of the work, and resolves to how much is lost.
 *
 * The application owns the transaction, so this sends no ROLLBACK. It sends a statement that fails on purpose, after which
 * PostgreSQL turns a COMMIT into a rollback. A `later` claim then returns to its savepoint, which makes the transaction usable
 * again, with its earlier claims. A `first` or `concurrent` claim leaves the whole transaction aborted. The result is `ended`
 * if the work has committed or rolled back the transaction itself.
 */
async function rollBack(claim: Claim, in_transaction: ClaimInTransaction): Promise<RollbackScope | 'ended'> {
  const { database, marker } = claim;
  // The statement succeeds only if the claim's transaction has ended. It thus spares the connection's next transaction.
  if (await succeeds(database.query(PREVENT_COMMIT, [marker, in_transaction.xid]))) return 'ended';
  if (in_transaction.position !== 'later') return 'transaction';
  // The savepoint is missing if the work has rolled back to an older one.
  return (await succeeds(rollBackToSavepoint(claim))) ? 'savepoint' : 'transaction';
}

async function rollBackToSavepoint(claim: Claim): Promise<void> {
  await claim.database.query(`rollback to ${savepointOf(claim)}`, []);
  await claim.database.query(`release ${savepointOf(claim)}`, []);
}

/** Returns the statement that opens a claim's savepoint. After `release` or `rollback to`, the same words name it. */
function savepointOf({ marker }: Claim): string {
  return `savepoint "phxqueue_${marker}"`;
}

async function succeeds(query: Promise<unknown>): Promise<boolean> {
  const [{ status }] = await Promise.allSettled([query]);
  return status === 'fulfilled';
}
