/** `inbox.claim`: records a message in a transaction that the application owns. */

import { randomBytes } from 'node:crypto';
import { shared } from '../../common/copies.js';
import { OUTBOX_ID_HEADER } from '../../common/queue_api/message_fields.js';
import { describeValue } from '../../common/text/describe.js';
import { Message } from '../../sdk/api/message.js';
import { checkNotGenerator } from '../../sdk/api/worker_options.js';
import { now } from '../../sdk/base/clock.js';
import { argumentError, PhxQueueError } from '../../sdk/base/errors.js';
import { checkRange } from '../../sdk/base/limits.js';
import { OptionReader } from '../../sdk/base/options.js';
import { type ClaimCall, Claims } from '../../sdk/leases/claims.js';
import type { Lease } from '../../sdk/leases/lease.js';
import type { StepAction } from '../../sdk/leases/workflow_run.js';
import { handled_messages } from '../../sdk/sending/handled_ids.js';
import { KEEP_MS_MAX } from '../database.js';
import { type Watch, watchTransaction } from '../legacy/commit_check.js';
import { INBOX_KEEP_MS, PARTLY_COMMITTED } from '../schema/claim_functions.js';
import { type Adapter, adapt, fieldOf, type Transaction } from '../transactions.js';
import { CHECK_MARKER, CLAIM, MARKER_BYTES, PREVENT_COMMIT } from './claim_statements.js';
import { Member } from './claim_transaction.js';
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

/** A call whose arguments are valid. */
interface Claim extends ClaimCall {
  readonly tx: Transaction;
  readonly database: Adapter;
  readonly lease: Lease;
  readonly claims: Claims;
  readonly name: string;
  readonly marker: string;
  /** The arguments of `phxqueue.claim`. */
  readonly values: readonly string[];
}

/** See `Inbox.claim`. */
export async function claimMessage<Body>(
  tx: Transaction,
  message: Message<Body>,
  work_or_options?: (() => unknown) | string | ClaimOptions,
  options?: string | ClaimOptions,
): Promise<boolean> {
  if (typeof work_or_options === 'function') {
    checkNotGenerator('inbox.claim', work_or_options);
    return claimWithWork(prepare(tx, message, options), work_or_options);
  }
  // These mistakes would commit a claim whose work nothing runs or awaits.
  if (options !== undefined || typeof fieldOf(work_or_options, 'then') === 'function') {
    throw argumentError('the third argument of inbox.claim must be a function that does the work');
  }
  return claimWithoutWork(prepare(tx, message, work_or_options));
}

function prepare<Body>(tx: Transaction, message: Message<Body>, options: string | ClaimOptions = {}): Claim {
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
  // A later run skips a finished step, so the code after that step does not depend on the claim.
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

/** The result of the statement `CLAIM`. */
interface Recorded {
  readonly is_new: boolean;
  readonly is_skipped: boolean;
  readonly xid: string;
  readonly first_marker: string;
  readonly watch?: Watch | undefined;
}

/** Inserts the claim's rows and starts to watch their transaction, if that has the expected first marker. */
async function record(
  { tx, database, action, marker, values }: Claim,
  expected_marker: string,
  needs_watch = false,
): Promise<Recorded> {
  const result = await database.query(CLAIM, [expected_marker, ...values, marker]).catch(explainPartlyCommitted);
  const [claimed, in_test, xid = '', first_marker = ''] = typeof result === 'string' ? result.split(',') : [];
  if (claimed === 'skipped') return { is_new: false, is_skipped: true, xid, first_marker };
  // To take a missing row for false would skip the work for good.
  if (claimed !== 'true' && claimed !== 'false') throw argumentError('inbox.claim needs the rows of its query from tx');
  // After false, there are no writes that a rollback could lose.
  const must_end = claimed === 'true' && in_test !== 'on';
  const watch = await watchTransaction(tx, must_end && (needs_watch || action !== undefined));
  if (must_end) action?.transactions.push(watch.isOpen);
  return {
    is_new: claimed === 'true',
    is_skipped: false,
    xid,
    first_marker,
    watch: must_end && needs_watch ? watch : undefined,
  };
}

async function claimWithoutWork(claim: Claim): Promise<boolean> {
  // A named claim may stand for a finished part of a message that is then postponed.
  const { is_new, watch } = await record(claim, 'any', claim.name === '');
  const run = watch?.runBeforeCommit;
  // The marker is gone if the handler has rolled the claim back to a savepoint. The rest may then commit.
  if (run !== undefined) claim.claims.give_back_listeners.push(() => run(PREVENT_COMMIT, [claim.marker, '']));
  return is_new;
}

async function claimWithWork(claim: Claim, work: () => unknown): Promise<boolean> {
  const { database, claims, lease, action, marker } = claim;
  // `onDeadLetter` runs after the nack, and may make a named claim.
  const needs_lease = claim.name === '' || lease.may_ack;
  if (action !== undefined) guardStep(action, claims);
  claims.running.add(claim);
  // Only the first claim of a transaction is recorded at once. A later one needs a savepoint to protect the earlier ones.
  const first = await record(claim, '').catch((error: unknown) => {
    claims.running.delete(claim);
    claims.noteFailure(claim, error);
    throw error;
  });
  const member = new Member(claim, first.first_marker);
  const savepoint = `savepoint "phxqueue_${marker}"`;
  const usesSavepoint = (): boolean => first.is_skipped && !member.is_concurrent;
  let is_running_work = false;
  try {
    if (usesSavepoint()) await database.query(savepoint, []);
    const { is_new, is_skipped } = first.is_skipped ? await record(claim, first.first_marker) : first;
    if (is_skipped)
      throw new PhxQueueError('rolled_back', 'the transaction has ended before its claim: await the claim');
    if (is_new) {
      is_running_work = true;
      await member.run(work);
      is_running_work = false;
      await confirm(claim, needs_lease);
      member.check();
    }
    if (usesSavepoint()) await database.query(`release ${savepoint}`, []);
    if (!is_new) member.leave();
    claims.noteSuccess(claim);
    return is_new;
  } catch (error) {
    // An error of `work` itself does not prevent the ack: a handler may catch a declined payment, and return.
    if (!is_running_work) claims.noteFailure(claim, error);
    // A caller that catches the error must not be able to commit half of the work.
    const is_aborted = !(await succeeds(database.query(PREVENT_COMMIT, [marker, first.xid])));
    const is_contained = is_aborted && usesSavepoint() && (await succeeds(rollBackTo(database, savepoint)));
    member.noteRollback(is_contained ? 'savepoint' : 'transaction', error);
    throw error;
  } finally {
    claims.running.delete(claim);
  }
}

async function rollBackTo(database: Adapter, savepoint: string): Promise<void> {
  await database.query(`rollback to ${savepoint}`, []);
  await database.query(`release ${savepoint}`, []);
}

async function succeeds(query: Promise<unknown>): Promise<boolean> {
  const [{ status }] = await Promise.allSettled([query]);
  return status === 'fulfilled';
}

/** Fails a step that returns after a failed claim, because later runs would skip that step. */
function guardStep(action: StepAction, claims: Claims): void {
  action.transactions.push(() => {
    const problem = claims.findProblem(action);
    if (problem !== undefined) throw problem.error;
    return false;
  });
}

/** Throws unless the writes of the finished work can commit together with the claim. */
async function confirm({ database, lease, action, marker }: Claim, needs_lease: boolean): Promise<void> {
  const [check] = await Promise.allSettled([database.query(CHECK_MARKER, [marker])]);
  // The work may have returned early because its signal has fired.
  const interruption = lease.abort_reason ?? action?.timeout;
  if (needs_lease && interruption !== undefined) throw interruption;
  if (needs_lease && !lease.may_ack)
    throw new PhxQueueError('suspended', 'the message is given back, so its claim must roll back');
  if (check.status === 'rejected') {
    const problem = 'the transaction of a claim cannot commit: if its work catches a failed query, use a savepoint';
    throw new PhxQueueError('rolled_back', problem, { cause: check.reason });
  }
  if (check.value !== 'true') {
    const problem = 'a claim is no longer part of an open transaction: its work must not commit it or roll it back';
    throw new PhxQueueError('rolled_back', problem);
  }
}

/** Other errors stay as they are, so that the application's retry recognises a serialization failure. */
function explainPartlyCommitted(error: unknown): never {
  for (const each of [error, fieldOf(error, 'cause')]) {
    const [problem] = new RegExp(`${PARTLY_COMMITTED} ".*"`, 's').exec(String(fieldOf(each, 'message'))) ?? [];
    if (problem !== undefined) throw new PhxQueueError('partly_committed', problem, { cause: error });
  }
  throw error;
}

/** An entry of `handled_messages` that counts until its lease ends. */
class ClaimedMessage {
  readonly queue: string;
  readonly #lease: Lease;

  constructor(queue: string, lease: Lease) {
    this.queue = queue;
    this.#lease = lease;
  }

  get has_ended(): boolean {
    const { settlement, abort_reason, is_kept, until_ms } = this.#lease;
    return settlement !== undefined || abort_reason !== undefined || (!is_kept && now() > until_ms);
  }

  get headers(): Readonly<Record<string, string>> {
    return this.has_ended ? {} : this.#lease.json.headers;
  }
}

const CLAIMED = shared('claimed messages', new Set<ClaimedMessage>());
/** With more than one, ended entries go faster than new ones come. */
const CHECKS_PER_CLAIM = 4;

function noteClaim(queue: string, lease: Lease): void {
  if (lease.handler.has_claim) return;
  lease.handler.has_claim = true;
  if (!(OUTBOX_ID_HEADER in lease.json.headers)) return;
  // No event marks the end of a lease from `receive`, so each claim looks at the next few entries in turn.
  let checks = Math.min(CHECKS_PER_CLAIM, CLAIMED.size);
  for (const entry of CLAIMED) {
    if (checks-- === 0) break;
    CLAIMED.delete(entry);
    if (entry.has_ended) handled_messages.delete(entry);
    else CLAIMED.add(entry);
  }
  const entry = new ClaimedMessage(queue, lease);
  CLAIMED.add(entry);
  handled_messages.add(entry);
}
