/**
 * The deprecated `inbox.once`, which wraps a whole handler. For each delivery, it opens a transaction on a pool of `pg`, inserts
 * the message's rows into the inbox, calls the handler, stores its result and follow-ups, and commits. If the rows exist
 * already, it skips the handler, and returns the stored result.
 */
import type { Pool, PoolClient } from 'pg';
import { shared } from '../../common/copies.js';
import { Message } from '../../sdk/api/message.js';
import { work_listeners } from '../../sdk/api/worker_factory.js';
import { checkNotGenerator } from '../../sdk/api/worker_options.js';
import { now } from '../../sdk/base/clock.js';
import { argumentError, PhxQueueError, warnOnce } from '../../sdk/base/errors.js';
import { checkRange } from '../../sdk/base/limits.js';
import { OptionReader } from '../../sdk/base/options.js';
import { unlessAborted } from '../../sdk/base/waiting.js';
import type { Lease } from '../../sdk/leases/lease.js';
import { resultFields } from '../../sdk/leases/outcome.js';
import { TransactionSends } from '../../sdk/leases/transaction_sends.js';
import type { StepAction } from '../../sdk/leases/workflow_run.js';
import { handled_messages } from '../../sdk/sending/handled_ids.js';
import { checkingArguments, mistake } from '../../sdk/workflows/errors.js';
import { encodeValue } from '../../sdk/workflows/values.js';
import { codeOf, IN_FAILED_TRANSACTION, ignoreError, takeConnection } from '../connections.js';
import {
  checkPool,
  commitAndRead,
  KEEP_MS_MAX,
  rethrowWithRemedy,
  SERIALIZATION_FAILURE,
  toAscii,
} from '../database.js';
import { FollowUpSenders } from '../follow_ups/follow_up_senders.js';
import type { FollowUps } from '../follow_ups/follow_ups.js';
import { type Rows, rowsOf } from '../inbox/inbox_rows.js';
import { CLEANUP_MS, INBOX_KEEP_MS, PARTLY_COMMITTED } from '../schema/claim_functions.js';
import { CHUNK_ROWS_MAX } from '../schema/relay_functions.js';
import { InboxConnection } from './inbox_connection.js';

/** How often a delivery tries to claim its row, if other deliveries commit or delete it meanwhile. */
const CLAIMS_MAX = 5;
const ROW = 'message_id = $1 and queue = $2 and group_name = $3';
/** The `ack` of a row while its handler runs. Others see it if a handler of release 0.4.0 has run COMMIT itself. */
const UNFINISHED = '{"unfinished":true}';
/**
 * A session that is blocked in sending a reply to a frozen worker does not count as idle, and no other time limit of
 * PostgreSQL interrupts it. This lets the kernel end it after the time that the application allows for an idle one.
 */
const LIMIT_BLOCKED_REPLY = `case when current_setting('tcp_user_timeout') = '0'
  then set_config('tcp_user_timeout', current_setting('idle_in_transaction_session_timeout'), true) end`;
const CLAIM = `insert into phxqueue.inbox (message_id, queue, group_name, expires_at, ack)
  values ($1, $2, $3, now() + $4 * interval '1 ms', '${UNFINISHED}') on conflict do nothing
  returning current_setting('role') as role, session_user::text as login, txid_current()::text as xid,
    current_setting('standard_conforming_strings') as standard_strings, current_setting('transaction_isolation') as isolation,
    current_setting('synchronous_commit') as durability, ${LIMIT_BLOCKED_REPLY}`;
/**
 * Reads the row of an earlier delivery. If that delivery's commit was interrupted, the row is visible before a synchronous
 * standby has it. The commit of this write waits for both.
 */
const TOUCH_ROW = `update phxqueue.inbox set expires_at = expires_at where ${ROW} returning ack::text`;
/** Sets the role and the session's user for the rest of the transaction, and returns those before. */
const SWAP_ROLE = `with old as materialized (select current_setting('role') as role, session_user::text as login)
  select role, login, case when login <> $2::text then set_config('session_authorization', $2::text, true) end,
    set_config('role', $1, true) from old`;
/** The values of `synchronous_commit`, weakest first. */
const DURABILITIES = "array['off', 'local', 'remote_write', 'on', 'remote_apply']";
/**
 * Updates the claimed row. A plain update would search the table, which makes serializable handlers fail each other.
 * It also undoes a weaker `synchronous_commit`, which the handler may have meant for just one of its transactions.
 */
const FINISH = `insert into phxqueue.inbox (message_id, queue, group_name, expires_at)
  select $1::text, $2::text, $3::text, now() where txid_current()::text = $5
  on conflict (message_id, queue, group_name) do update set ack = nullif($4::text, '{}')::json
  returning case when array_position(${DURABILITIES}, current_setting('synchronous_commit'))
    < array_position(${DURABILITIES}, $6::text) then set_config('synchronous_commit', $6::text, true) end`;
const DELETE_OLD = `delete from phxqueue.inbox where ctid = any(array(
  select ctid from phxqueue.inbox where expires_at < now() limit ${CHUNK_ROWS_MAX} for update skip locked)) returning 1`;

/**
 * Handles one message. Its queries on `tx` commit if it returns, and roll back if it throws.
 * @deprecated Only `inbox.once` takes such a handler. Use `inbox.claim` with `work`.
 */
export type InboxHandler<Body = unknown, Result = unknown> = (
  message: Message<Body>,
  tx: PoolClient,
) => Result | Promise<Result>;

/**
 * Options of `inbox.once`.
 * @deprecated Use `inbox.claim` with `work`, which takes `ClaimOptions`.
 */
export interface InboxOptions {
  /**
   * How long the inbox remembers a message. It must exceed the time after which a message can return.
   * @default 1209600000 (14 days)
   */
  readonly keepMs?: number | undefined;
}

/** What a handler has added to its ack, as the HTTP API takes it. The worker may die between the commit and the ack. */
interface StoredAck {
  readonly unfinished?: true;
  readonly result?: string;
  /** Set instead of `follow_ups` if the handler ran in release 0.3.0, or with the schema of that release. */
  readonly sends?: Awaited<NonNullable<Lease['handler']['sends']>[number]>[];
  /** The queues for which the table `follow_ups` has got messages. */
  readonly follow_ups?: string[] | undefined;
  /** For a child with follow-ups: the row to which they belong. A child that a replay sends again has another one. */
  readonly owner?: string[] | undefined;
}

/** What `CLAIM` returns. */
interface Claim {
  readonly role: string;
  readonly login: string;
  readonly xid: string;
  readonly standard_strings: string;
  readonly isolation: string;
  readonly durability: string;
}

/** A transaction that has claimed its rows. */
interface OpenTransaction {
  readonly rows: Rows;
  readonly claimed: Claim;
  readonly pending: TransactionSends;
}

/** The end of a transaction. */
interface Handled<Result> extends Pick<StoredAck, 'follow_ups' | 'owner'> {
  readonly result: Result;
  /** Whether an earlier delivery has committed. */
  readonly is_repeated?: true;
}

/** The transactions that have ended in each delivery. */
const ROW_USERS = shared(
  'users of inbox rows',
  new WeakMap<Lease, { pool: Pool; step: StepAction | undefined; handler: unknown }[]>(),
);

const GUARDED_POOLS = shared('guarded pools', new WeakSet<Pool>());

const INBOX_OPTIONS = new OptionReader<InboxOptions>('inbox', { keepMs: 'number' });

/** Wraps a handler so that its writes commit once for each message. `Inbox.once` has the rules. */
export function once<Body, Result>(
  pool: Pool,
  handler: InboxHandler<Body, Result>,
  options: InboxOptions = {},
): (message: Message<Body>) => Promise<Result> {
  const { keepMs = INBOX_KEEP_MS } = INBOX_OPTIONS.read(options);
  checkPool('inbox.once', pool);
  if (typeof handler !== 'function') throw argumentError('the second argument of inbox.once must be the handler');
  checkNotGenerator('inbox.once', handler);
  checkRange('keepMs', keepMs, 1, KEEP_MS_MAX);
  // The loss of an idle connection is an event, which would end the process. A wrapper of a pool may have no events.
  if (!GUARDED_POOLS.has(pool)) pool.on?.('error', ignoreError);
  GUARDED_POOLS.add(pool);
  let cleanup_at_ms = 0;
  const handle = async (message: Message<Body>): Promise<Result> => {
    if (!(message instanceof Message)) {
      throw argumentError('inbox.once needs a message from a client of the same package version');
    }
    const senders = FollowUpSenders.of(pool, Message.sessionOf(message), message.queue);
    // `message.signal` also fires at a request to abort, after which the handler decides whether to commit.
    const { json } = Message.leaseOf(message);
    const { execution } = Message.leaseOf(message).handler;
    const { loss_signal } = execution?.actions.current ?? Message.leaseOf(message);
    // The first use of the signal asks the server to report a revoked lease at once.
    void message.signal;
    const connection = new InboxConnection(pool, await takeUnlessAborted(pool, loss_signal));
    const work = async (): Promise<[Handled<Result>, FollowUps | undefined]> => {
      if (now() >= cleanup_at_ms) {
        cleanup_at_ms = now() + Math.min(keepMs, CLEANUP_MS);
        const deleted = await commitAndRead(connection.outside, DELETE_OLD, []);
        if (deleted.length === CHUNK_ROWS_MAX) cleanup_at_ms = 0;
      }
      const sender = await senders.forDelivery(connection.outside, message.queue, json.receipt);
      return [await transact(pool, connection, message, handler, keepMs, sender), sender];
    };
    // A handler that hangs must not keep its locks, for which the next delivery would wait.
    const [handled, sender] = await unlessAborted(work(), loss_signal).catch((error: unknown) => {
      connection.close();
      throw error;
    });
    connection.release();
    noteRowUser(Message.leaseOf(message), pool, handler);
    if (handled.follow_ups !== undefined && sender !== undefined) {
      if (handled.is_repeated) await sender.takeBackLost(handled.owner ?? rowsOf(message)[0]);
      await sender.send(handled.follow_ups);
    }
    return handled.result;
  };
  // A worker that has died may have left follow-ups of a message that never returns.
  work_listeners.set(handle, (session, queue) => FollowUpSenders.of(pool, session, queue));
  return handle;
}

/** A second handler that shares a row looks like a repetition. A program without steps may rely on that. */
function noteRowUser(lease: Lease, pool: Pool, handler: unknown): void {
  const step = lease.handler.execution?.actions.current;
  const users = ROW_USERS.get(lease) ?? [];
  if (step === undefined) lease.handler.has_inbox_row = true;
  if (users.some((user) => user.pool === pool && user.step === step && user.handler !== handler)) {
    const problem = 'inbox.once has skipped a second handler of one message: call each in a step of its own';
    if (lease.handler.execution?.has_steps) throw mistake(problem);
    warnOnce('shared inbox row', problem);
  }
  users.push({ pool, step, handler });
  ROW_USERS.set(lease, users);
}

/** The wait for a busy pool ends with the lease. */
function takeUnlessAborted(pool: Pool, signal: AbortSignal): Promise<PoolClient> {
  const taking = takeConnection(pool, true);
  return unlessAborted(taking, signal).catch((error: unknown) => {
    taking.then((client) => client.release(), ignoreError);
    throw error;
  });
}

/** Calls the handler, which must not acknowledge or suspend its message, or end the transaction before the commit. */
async function callHandler<Body, Result>(
  handler: InboxHandler<Body, Result>,
  message: Message<Body>,
  connection: InboxConnection,
): Promise<Result> {
  Object.defineProperty(message, 'ack', { value: refuseAck, configurable: true });
  const lease = Message.leaseOf(message);
  const step = lease.handler.execution?.actions.current;
  // A step refuses waits by itself, and the handler may wait beside it.
  if (step === undefined) lease.handler.cannot_wait_in ??= 'inbox.once';
  const checkStep = (): void => {
    if ((lease.handler.execution?.actions.current ?? step) === step) return;
    throw mistake('a step that uses tx would stay recorded after a rollback: call inbox.once inside the step');
  };
  handled_messages.add(message);
  try {
    return await connection.lend((tx) => handler(message, tx), checkStep);
  } finally {
    handled_messages.delete(message);
    if (lease.handler.cannot_wait_in === 'inbox.once') lease.handler.cannot_wait_in = undefined;
    Reflect.deleteProperty(message, 'ack');
  }
}

function refuseAck(): never {
  throw argumentError(
    'a handler of inbox.once must return instead of calling ack(), because its commit may still fail',
  );
}

/** Opens the transaction with new rows of the inbox, or else reads the row that an earlier delivery has committed. */
async function claim(
  connection: InboxConnection,
  rows: readonly string[][],
  keep_ms: number,
): Promise<Claim | { ack: StoredAck | null; row: string[] }> {
  for (let claims = 0; claims < CLAIMS_MAX; claims += 1) {
    await connection.begin();
    let row: string[] = [];
    try {
      for (row of rows) {
        // This waits for the transaction of another delivery of the same message.
        const [claimed] = (await connection.query(CLAIM, [...row, keep_ms])).rows;
        if (claimed === undefined) break;
        if (row === rows.at(-1)) return claimed;
      }
    } catch (error) {
      // Above read committed, this is how PostgreSQL reports that the other delivery has committed.
      if (codeOf(error) !== SERIALIZATION_FAILURE) rethrowWithRemedy(error);
    }
    await connection.rollback();
    const [found] = await commitAndRead<{ ack: string | null }>(connection.outside, TOUCH_ROW, row);
    if (found !== undefined) return { ack: JSON.parse(found.ack ?? 'null'), row };
  }
  throw new PhxQueueError('rolled_back', "other transactions keep changing the message's row in phxqueue.inbox");
}

async function transact<Body, Result>(
  pool: Pool,
  connection: InboxConnection,
  message: Message<Body>,
  handler: InboxHandler<Body, Result>,
  keep_ms: number,
  sender: FollowUps | undefined,
): Promise<Handled<Result>> {
  const pending = new TransactionSends(Message.leaseOf(message));
  const rows = rowsOf(message);
  const claimed = await claim(connection, rows, keep_ms);
  if ('ack' in claimed) {
    if (claimed.ack?.unfinished) throw partlyCommittedError(claimed.row[0]);
    const { sends, follow_ups, owner, result } = claimed.ack ?? {};
    if (sends !== undefined || follow_ups !== undefined) pending.replace(sends ?? []);
    return { result: result && JSON.parse(result), follow_ups, owner, is_repeated: true };
  }
  connection.standard_strings = claimed.standard_strings === 'on';
  connection.isolation = claimed.isolation;
  const open = { rows, claimed, pending };
  return pending.run(() => handleAndCommit(pool, connection, message, handler, keep_ms, sender, open));
}

async function handleAndCommit<Body, Result>(
  pool: Pool,
  connection: InboxConnection,
  message: Message<Body>,
  handler: InboxHandler<Body, Result>,
  keep_ms: number,
  sender: FollowUps | undefined,
  { rows, claimed, pending }: OpenTransaction,
): Promise<Handled<Result>> {
  const lease = Message.leaseOf(message);
  const [row] = rows;
  const result = await callHandler(handler, message, connection);
  // A handler that has given its message back expects to be called again.
  if (!lease.may_ack) {
    await connection.rollback();
    return { result };
  }
  await connection.checkHandler().catch(explainCaught);
  // The handler may have switched to a role without rights on our tables, as for row-level security.
  const { role, login } = (await connection.query(SWAP_ROLE, [claimed.role, claimed.login]).catch(explainCaught))
    .rows[0];
  // The value of a step must survive a crash after the commit. The sends are then the workflow's, and wait for its ack.
  const is_step = lease.handler.execution?.actions.current !== undefined;
  const encoding = is_step ? undefined : sender ? pending.take() : pending.list();
  const sends = encoding && (await Promise.all(encoding));
  const kept = is_step
    ? { result: checkingArguments(() => encodeValue('inbox.once in a step', result)) }
    : lease.json.keep_results && resultFields(result);
  if (sends && !sender) FollowUpSenders.of(pool, Message.sessionOf(message), message.queue).reportMissingTable();
  const follow_ups = sends && (await sender?.store(connection, row, sends, keep_ms));
  const stored = follow_ups === undefined ? { sends } : { follow_ups, owner: rows.length > 1 ? row : undefined };
  const ack = toAscii(JSON.stringify({ ...stored, ...kept }));
  for (const each of rows) {
    const finished = await connection.query(FINISH, [...each, ack, claimed.xid, claimed.durability]);
    if (finished.rowCount === 0) throw new PhxQueueError('rolled_back', 'the handler has rolled its transaction back');
  }
  // Deferred triggers run at the commit.
  if (role !== claimed.role || login !== claimed.login) await connection.query(SWAP_ROLE, [role, login]);
  if (await connection.commit()) return { result, follow_ups };
  throw caughtError();
}

function explainCaught(error: unknown): never {
  throw codeOf(error) === IN_FAILED_TRANSACTION ? caughtError() : error;
}

function caughtError(): PhxQueueError {
  const problem = 'the handler has caught the error of a query, so its transaction cannot commit';
  return new PhxQueueError('rolled_back', problem);
}

/** Running the handler again would repeat its committed writes, and skipping it would lose the others. */
function partlyCommittedError(identity: string | undefined): PhxQueueError {
  return new PhxQueueError('partly_committed', `${PARTLY_COMMITTED} "${identity}"`);
}
