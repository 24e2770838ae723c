/** Checks the arguments of `inbox.claim`, and derives from them all that a claim needs before its first statement. */
import { randomBytes } from 'node:crypto';
import { describeValue } from '../../common/text/describe.js';
import { Message } from '../../sdk/api/message.js';
import { argumentError } from '../../sdk/base/errors.js';
import { checkRange } from '../../sdk/base/limits.js';
import type { Strictness } from '../../sdk/base/mistakes.js';
import { OptionReader } from '../../sdk/base/options.js';
import { type ClaimCall, Claims } from '../../sdk/leases/claims.js';
import { KEEP_MS_MAX } from '../database.js';
import { INBOX_KEEP_MS } from '../schema/claim_functions.js';
import { adapt, type Transaction } from '../transactions.js';
import { type ClaimRequest, MARKER_BYTES } from './claim_statements.js';
import { noteClaim } from './claimed_messages.js';
import type { Opener, Transact, TransactionOptionsOf } from './databases.js';
import { claimKeyOf } from './inbox_rows.js';

/** Options of `inbox.claim`. */
export interface ClaimOptions {
  /**
   * Tells two pieces of work for one message apart.
   * @default none
   */
  readonly name?: string | undefined;
  /**
   * How long the inbox remembers the claim. It must exceed the time after which a message can return.
   * @default 1209600000 (14 days)
   */
  readonly keepMs?: number | undefined;
}

/** Options of `inbox.claim` with a pool or an ORM's main object, whose type is `Db`. */
export interface DatabaseClaimOptions<Db> extends ClaimOptions {
  /**
   * Goes to the library's call that opens the transaction, for example to set an isolation level or Prisma's `timeout`.
   * @default the library's defaults
   */
  readonly transaction?: TransactionOptionsOf<Db> | undefined;
}

/** The options of any form of a claim. A text is a name. */
export type GivenOptions = string | (ClaimOptions & { readonly transaction?: unknown }) | undefined;

const CLAIM_KINDS = { name: 'value', keepMs: 'number' } as const;
const CLAIM_OPTIONS = new OptionReader<ClaimOptions>('inbox.claim', CLAIM_KINDS);
const DATABASE_CLAIM_OPTIONS = new OptionReader<ClaimOptions & { transaction?: unknown }>('inbox.claim', {
  transaction: 'value',
  ...CLAIM_KINDS,
});

/** A call of `inbox.claim` whose arguments are valid. Its `action` is that of the step in which it runs, if any. */
export interface PreparedClaim extends ClaimCall, Omit<ClaimRequest, 'database'> {
  /** Says whether the message's client is strict. */
  readonly client: Strictness;
  /** The claims of the same delivery, which decide whether it may be acknowledged. */
  readonly claims: Claims;
}

/** A claim in a transaction of the application. */
export interface Claim extends PreparedClaim, ClaimRequest {
  /** The transaction as the application has passed it. */
  readonly tx: Transaction;
}

/** Checks the arguments of a claim in the application's transaction. It sends no query. */
export function prepareClaim<Body>(
  tx: Transaction,
  message: Message<Body>,
  options: GivenOptions,
  has_work: boolean,
): Claim {
  const database = adapt('inbox.claim', tx);
  if (database.autocommits) {
    throw argumentError(
      'inbox.claim needs an open transaction, or the claim would commit without your writes. ' +
        "With a pool or an ORM's main object, write inbox.claim(db, message, (tx) => …)",
    );
  }
  const client = clientOf(message);
  if (client.is_strict && !has_work) {
    throw argumentError('a strict client refuses a claim without work: write inbox.claim(db, message, (tx) => …)');
  }
  return { tx, database, ...prepare(message, CLAIM_OPTIONS.read(asObject(options), client), has_work) };
}

/** Checks the arguments of a claim that opens its own transaction. It sends no query. */
export function prepareOwnClaim<Body>(
  opener: Opener,
  message: Message<Body>,
  options: GivenOptions,
): { claim: PreparedClaim; transact: Transact } {
  const client = clientOf(message);
  const { transaction, ...rest } = DATABASE_CLAIM_OPTIONS.read(asObject(options), client);
  const transact = opener(transaction, client);
  return { claim: prepare(message, rest, true), transact };
}

/**
 * Returns the error for a refused call. In a strict client, the attempt then fails even if the handler catches the error,
 * because the work has not run.
 */
export function noteRefusal(message: unknown, error: unknown): unknown {
  if (!(message instanceof Message) || !Message.sessionOf(message).is_strict) return error;
  const { handler } = Message.leaseOf(message);
  handler.claims ??= new Claims();
  handler.claims.noteRefusal({ action: handler.execution?.actions.current }, error);
  return error;
}

function clientOf(message: unknown): Strictness {
  if (message instanceof Message) return Message.sessionOf(message);
  throw argumentError('inbox.claim needs a message from a client of the same package version');
}

function asObject(options: GivenOptions): Exclude<GivenOptions, string | undefined> {
  return typeof options === 'object' ? options : { name: options };
}

/** Checks the options, and notes in the delivery or in its running step that it makes a claim. */
function prepare<Body>(message: Message<Body>, options: ClaimOptions, has_work: boolean): PreparedClaim {
  const { name = '', keepMs = INBOX_KEEP_MS } = options;
  if (typeof name !== 'string') throw argumentError(`the name of a claim must be a string, not ${describeValue(name)}`);
  checkRange('keepMs', keepMs, 1, KEEP_MS_MAX);
  const { inbox_id, step } = claimKeyOf(message);
  const lease = Message.leaseOf(message);
  const action = lease.handler.execution?.actions.current;
  // No step may follow a claim, because it would stay recorded after a rollback. A claim inside a step restricts only the
  // rest of that step: a later run skips the finished step, so the code after it does not depend on the claim.
  if (action === undefined) noteClaim(message.queue, lease);
  else action.has_claim = true;
  const values = [message.queue, message.group, inbox_id, name, String(Math.ceil(keepMs)), step ?? ''] as const;
  const marker = randomBytes(MARKER_BYTES).toString('base64url');
  lease.handler.claims ??= new Claims();
  return {
    client: Message.sessionOf(message),
    lease,
    claims: lease.handler.claims,
    action,
    name,
    key: JSON.stringify([step, name]),
    marker,
    values,
    has_work,
  };
}
