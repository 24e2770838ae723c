/** Checks the arguments of `inbox.claim`, and derives from them all that a claim needs before its first statement. */
import { randomBytes } from 'node:crypto';
import { describeValue } from '../../common/text/describe.js';
import { Message } from '../../sdk/api/message.js';
import { argumentError } from '../../sdk/base/errors.js';
import { checkRange } from '../../sdk/base/limits.js';
import { OptionReader } from '../../sdk/base/options.js';
import { type ClaimCall, Claims } from '../../sdk/leases/claims.js';
import type { Lease } from '../../sdk/leases/lease.js';
import { KEEP_MS_MAX } from '../database.js';
import { INBOX_KEEP_MS } from '../schema/claim_functions.js';
import { adapt, type Transaction } from '../transactions.js';
import { type ClaimRequest, MARKER_BYTES } from './claim_statements.js';
import { noteClaim } from './claimed_messages.js';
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

const CLAIM_OPTIONS = new OptionReader<ClaimOptions>('inbox.claim', { name: 'value', keepMs: 'number' });

/** A call of `inbox.claim` whose arguments are valid. Its `action` is that of the step in which it runs, if any. */
export interface Claim extends ClaimCall, ClaimRequest {
  /** The transaction as the application has passed it. */
  readonly tx: Transaction;
  readonly lease: Lease;
  /** The claims of the same delivery, which decide whether it may be acknowledged. */
  readonly claims: Claims;
  /** The option `name`, or an empty text. */
  readonly name: string;
}

/** Checks the arguments, and notes in the delivery or in its running step that it makes a claim. It sends no query. */
export function prepareClaim<Body>(
  tx: Transaction,
  message: Message<Body>,
  options: string | ClaimOptions = {},
): Claim {
  const database = adapt('inbox.claim', tx);
  if (database.autocommits) {
    throw argumentError('inbox.claim needs an open transaction, or the claim would commit without your writes');
  }
  if (!(message instanceof Message)) {
    throw argumentError('inbox.claim needs a message from a client of the same package version');
  }
  const given = typeof options === 'object' ? options : { name: options };
  const { name = '', keepMs = INBOX_KEEP_MS } = CLAIM_OPTIONS.read(given);
  if (typeof name !== 'string') throw argumentError(`the name of a claim must be a string, not ${describeValue(name)}`);
  checkRange('keepMs', keepMs, 1, KEEP_MS_MAX);
  const { inbox_id, step } = claimKeyOf(message);
  const lease = Message.leaseOf(message);
  const action = lease.handler.execution?.actions.current;
  // No step may follow a claim, because it would stay recorded after a rollback. A claim inside a step restricts only the
  // rest of that step: a later run skips the finished step, so the code after it does not depend on the claim.
  if (action === undefined) noteClaim(message.queue, lease);
  else action.has_claim = true;
  const values = [message.queue, message.group, inbox_id, name, String(Math.ceil(keepMs)), step ?? ''];
  const marker = randomBytes(MARKER_BYTES).toString('base64url');
  lease.handler.claims ??= new Claims();
  return {
    tx,
    database,
    lease,
    claims: lease.handler.claims,
    action,
    name,
    key: JSON.stringify([step, name]),
    marker,
    values,
  };
}
