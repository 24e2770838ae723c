/**
 * The inbox: a record of handled messages, which commits in the same transaction as the handler's writes.
 *
 * This file declares the public object `inbox`, and is the only one that connects `inbox/` to `legacy/`. `inbox/` has the claim
 * itself, which needs only SQL. `legacy/` has the deprecated forms, and the patches of drivers and ORMs.
 */
import type { Pool } from 'pg';
import type { Message } from '../sdk/api/message.js';
import { checkNotGenerator } from '../sdk/api/worker_options.js';
import { argumentError } from '../sdk/base/errors.js';
import type { Queryable } from './database.js';
import { claimWithWork } from './inbox/claim.js';
import { type ClaimOptions, prepareClaim } from './inbox/claim_arguments.js';
import { claimWithoutWork } from './legacy/claim_without_work.js';
import { watchClaim } from './legacy/commit_check.js';
import { type InboxHandler, type InboxOptions, once } from './legacy/once.js';
import { install } from './schema/install.js';
import { fieldOf, type Transaction } from './transactions.js';

/** The type of {@link inbox}. */
export interface Inbox {
  /** The same function as `outbox.install`. */
  install(database: Queryable): Promise<void>;
  /**
   * Records a message in your open transaction and runs `work`, unless a committed transaction has claimed the message.
   * It resolves to whether `work` ran, and throws if the writes could not commit with the claim. Make it the whole body
   * of the transaction, and send follow-ups with `outbox.send` inside `work`. A name tells two pieces of work apart, and
   * inside a step the claim is that step's.
   */
  claim<Body>(
    tx: Transaction,
    message: Message<Body>,
    work: () => unknown,
    options?: string | ClaimOptions,
  ): Promise<boolean>;
  /**
   * Only records the message. It resolves to false if the message is claimed already: then skip your writes, and still
   * commit.
   * @deprecated Pass your writes as `work`: `inbox.claim(tx, message, () => book(tx))`. That form notices unfinished work
   * with every library.
   */
  claim<Body>(tx: Transaction, message: Message<Body>, options?: string | ClaimOptions): Promise<boolean>;
  /**
   * Wraps a handler for `Queue.work`, so that its writes commit once per message and group. If the message is delivered
   * again after the commit, the handler is skipped, and the ack gets its stored result. The messages of `sendOnAck`
   * commit with the writes, and are then sent once, even if the message is cancelled before its ack.
   * @deprecated Use `inbox.claim(tx, message, work)` in a transaction of your own, and `outbox.send` for follow-ups. A claim
   * without a name uses the same row, so workers of both forms can run side by side.
   */
  once<Body, Result>(
    pool: Pool,
    handler: InboxHandler<Body, Result>,
    options?: InboxOptions,
  ): (message: Message<Body>) => Promise<Result>;
}

/**
 * Makes a handler's writes to PostgreSQL happen once, although a message may be delivered several times.
 *
 * @example
 *     orders.work((message) => prisma.$transaction((tx) =>
 *       inbox.claim(tx, message, () => tx.booking.create({ data: message.body })),
 *     ));
 */
export const inbox: Inbox = { install, claim, once };

/** Chooses the form of a claim by its third argument. */
async function claim<Body>(
  tx: Transaction,
  message: Message<Body>,
  work_or_options?: (() => unknown) | string | ClaimOptions,
  options?: string | ClaimOptions,
): Promise<boolean> {
  if (typeof work_or_options === 'function') {
    checkNotGenerator('inbox.claim', work_or_options);
    // The claim itself checks its work. The patches also watch what the application does between that work and the commit.
    return claimWithWork(prepareClaim(tx, message, options), work_or_options, watchClaim);
  }
  // These mistakes would commit a claim whose work nothing runs or awaits.
  if (options !== undefined || typeof fieldOf(work_or_options, 'then') === 'function') {
    throw argumentError('the third argument of inbox.claim must be a function that does the work');
  }
  return claimWithoutWork(prepareClaim(tx, message, work_or_options));
}
