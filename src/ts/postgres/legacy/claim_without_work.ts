/**
 * The deprecated form of `inbox.claim`, which only records the message. The application does its writes afterwards, so no code
 * of the claim runs when they end, and only the patches of `commit_check.ts` can notice unfinished work.
 */
import type { Claim } from '../inbox/claim_arguments.js';
import { ANY_MARKER, PREVENT_COMMIT, recordClaim } from '../inbox/claim_statements.js';
import { watchClaim } from './commit_check.js';

/** Records a claim, and resolves to whether it is new. */
export async function claimWithoutWork(claim: Claim): Promise<boolean> {
  const recorded = await recordClaim(claim, ANY_MARKER);
  // A claim must not commit once its message is given back, because the next delivery would skip the work. A named claim may,
  // because it can stand for a finished part of a message that is then postponed.
  const watch = await watchClaim(claim, recorded, claim.name === '');
  const run = watch?.runBeforeCommit;
  // The marker is gone if the handler has rolled the claim back to a savepoint. The rest may then commit.
  if (run !== undefined) claim.claims.give_back_listeners.push(() => run(PREVENT_COMMIT, [claim.marker, '']));
  return recorded.outcome === 'new';
}
