/**
 * The inbox: a record of handled messages, which commits in the same transaction as the handler's writes.
 *
 * This file declares the public object `inbox`, and is the only one that connects `inbox/` to `legacy/`. `inbox/` has the claim
 * itself, which needs only SQL. `legacy/` has the deprecated forms, and the patches of drivers and ORMs.
 */
import type { Pool } from 'pg';
import { Message } from '../sdk/api/message.js';
import { work_listeners } from '../sdk/api/worker_factory.js';
import { checkNotGenerator } from '../sdk/api/worker_options.js';
import { argumentError } from '../sdk/base/errors.js';
import type { Queryable } from './database.js';
import { claimWithWork } from './inbox/claim.js';
import {
  type Claim,
  type ClaimOptions,
  type DatabaseClaimOptions,
  type GivenOptions,
  noteRefusal,
  prepareClaim,
  prepareOwnClaim,
} from './inbox/claim_arguments.js';
import { checkRepeated } from './inbox/claim_checks.js';
import { type Database, openerOf, type TransactionOf } from './inbox/databases.js';
import { claimInOwnTransaction } from './inbox/own_transaction.js';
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
   * Opens a transaction on a pool or an ORM's main object, records the message in it, calls `work` with that transaction,
   * and commits. It skips `work` if a committed transaction has claimed the message. After the commit, it resolves to
   * whether `work` ran. Send follow-ups with `outbox.send(tx, …)`. A name tells two pieces of work apart, and inside a
   * step the claim is that step's.
   *
   * If `db` is an open transaction, the claim runs in that one, and you commit it.
   */
  claim<Body, Db extends Database | Transaction = Transaction>(
    db: Db,
    message: Message<Body>,
    work: (tx: TransactionOf<Db>) => unknown,
    options?: string | DatabaseClaimOptions<Db>,
  ): Promise<boolean>;
  /**
   * Only records the message. It resolves to false if the message is claimed already: then skip your writes, and still
   * commit.
   * @deprecated Pass your writes as `work`: `inbox.claim(db, message, (tx) => book(tx))`. That form notices unfinished work
   * with every library.
   */
  claim<Body>(tx: Transaction, message: Message<Body>, options?: string | ClaimOptions): Promise<boolean>;
  /**
   * Wraps a handler for `Queue.work`, so that its writes commit once per message and group. If the message is delivered
   * again after the commit, the handler is skipped, and the ack gets its stored result. The messages of `sendOnAck`
   * commit with the writes, and are then sent once, even if the message is cancelled before its ack.
   * @deprecated Use `inbox.claim(pool, message, (tx) => …)`, and `outbox.send` for follow-ups. A claim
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
 *     orders.work((message) => inbox.claim(prisma, message, (tx) => tx.booking.create({ data: message.body })));
 */
export const inbox: Inbox = { install, claim, once: onceUnlessStrict };

async function claim<Body>(...args: Parameters<typeof startClaim<Body>>): Promise<boolean> {
  try {
    // Without `await`, this catches just the errors of the arguments.
    return startClaim(...args);
  } catch (error) {
    throw noteRefusal(args[1], error);
  }
}

/** Chooses the form of a claim by its first and third arguments. It throws at once if an argument is wrong. */
function startClaim<Body>(
  db: Database | Transaction,
  message: Message<Body>,
  work_or_options?: ((tx: never) => unknown) | GivenOptions,
  options?: GivenOptions,
): Promise<boolean> {
  // Unless `db` can open a transaction, `prepareClaim` checks that it is one.
  const tx = db as Transaction;
  if (typeof work_or_options === 'function') {
    checkNotGenerator('inbox.claim', work_or_options);
    const work = (given: Transaction): unknown => Reflect.apply(work_or_options, undefined, [given]);
    const opener = openerOf(db);
    // The claim itself checks its work. The patches also watch what the application does between that work and the commit.
    if (opener === undefined) return claimWithWork(prepareClaim(tx, message, options, true), work, watchClaim);
    const own = prepareOwnClaim(opener, message, options);
    return claimInOwnTransaction(own.claim, own.transact, work);
  }
  // These mistakes would commit a claim whose work nothing runs or awaits.
  if (options !== undefined || typeof fieldOf(work_or_options, 'then') === 'function') {
    throw argumentError('the third argument of inbox.claim must be a function that does the work');
  }
  return recordOnly(prepareClaim(tx, message, work_or_options, false));
}

async function recordOnly(without_work: Claim): Promise<boolean> {
  const is_new = await claimWithoutWork(without_work);
  if (!is_new) checkRepeated(without_work);
  without_work.claims.noteReturned(without_work);
  return is_new;
}

/** Like `once`, but a strict client refuses the handler: in `Queue.work` if it gets it directly, and otherwise at each call. */
function onceUnlessStrict<Body, Result>(
  pool: Pool,
  handler: InboxHandler<Body, Result>,
  options?: InboxOptions,
): (message: Message<Body>) => Promise<Result> {
  const handle = once(pool, handler, options);
  const checked = async (message: Message<Body>): Promise<Result> => {
    if (!(message instanceof Message) || !Message.sessionOf(message).is_strict) return handle(message);
    throw noteRefusal(message, onceError());
  };
  work_listeners.set(checked, (session, queue) => {
    if (session.is_strict) throw onceError();
    return work_listeners.get(handle)?.(session, queue);
  });
  return checked;
}

function onceError(): Error {
  return argumentError('a strict client refuses inbox.once: write inbox.claim(pool, message, (tx) => …)');
}
