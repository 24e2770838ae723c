/** Sends the outbox rows of one queue, one batch at a time. */
import { BATCH_MESSAGES_MAX } from '../common/queue_api/api_limits.js';
import { isFull, PhxQueueError } from '../sdk/errors.js';
import type { Session } from '../sdk/session.js';
import { pathOf } from '../sdk/wire.js';
import { isAboutRows, type NumberedBatch, postBatch } from './batch.js';
import { commitAndRead, isEncodingError, mayInsert, type Queryable, selectRows, toAscii } from './database.js';
import { deleteOldIds, recordIds } from './message_ids.js';
import { CHUNK_ROWS_MAX } from './relay_functions.js';

/** With these codes the cluster refuses all rows of a queue, until an operator creates the queue or grants a right. */
export const QUEUE_REFUSALS: readonly string[] = ['queue_not_found', 'forbidden', 'defined_in_files'];

/** What the relays of all queues share. */
export interface RelayContext {
  /** The id under which this relay holds the lease. */
  readonly id: string;
  readonly database: Queryable;
  readonly session: Session;
  readonly keep_ms: number;
  readonly signal: AbortSignal;
  /** Reports rows that were set aside or lost. `line` is the phrase for the log. */
  readonly report: (error: PhxQueueError, queue: string, line: string) => void;
}

/** A row of `phxqueue.sources`. */
interface Source {
  readonly number: number;
  readonly id: string;
  readonly numbered_through: number;
  readonly sent_through: number;
}

/** What the cluster knows of a source. */
interface Marks {
  readonly id: string;
  readonly stored_through: number;
  readonly highest_sequence: number;
}

/** The result of `phxqueue.next_batch`. */
interface Batch extends NumberedBatch {
  readonly source: number;
  /** Null unless the call has numbered new rows. */
  readonly numbered_through: number | null;
}

/** Ends the step of a relay that another one has replaced. */
class LeaseLost extends Error {}

/** The relay of one queue. Its caller runs one `step` at a time. */
export class QueueRelay {
  readonly name: string;
  /** Makes the next step compare the database with the cluster, and delete old rows. */
  needs_check = true;
  /** Whether the latest step has found that the API key lacks the right to send. */
  is_forbidden = false;
  readonly #context: RelayContext;
  /** The source that may get further numbers. Without one, the next batch starts a new source. */
  #current: Pick<Source, 'id' | 'numbered_through'> | undefined;
  #has_old_rows = false;
  /** False until the schema has been migrated. */
  #records_ids = false;
  #rows_max = BATCH_MESSAGES_MAX;

  constructor(context: RelayContext, name: string) {
    this.#context = context;
    this.name = name;
  }

  /** Does a bounded amount of work, and resolves to whether there may be more. After a rejection, try again later. */
  async step(): Promise<boolean> {
    this.is_forbidden = false;
    try {
      return await this.#step();
    } catch (error) {
      if (error instanceof LeaseLost) return false;
      throw error;
    }
  }

  async #step(): Promise<boolean> {
    try {
      if (this.needs_check) await this.#check();
      if (this.#has_old_rows) await this.#deleteOldRows(true);
      return (await this.#sendBatch()) || this.#has_old_rows;
    } catch (error) {
      this.needs_check = true;
      if (error instanceof PhxQueueError && QUEUE_REFUSALS.includes(error.code)) return this.#setQueueAside(error);
      if (isEncodingError(error) && (await this.#setUnreadableAside())) return true;
      throw error;
    }
  }

  /** Finds out whether the cluster or the database has been restored from a backup. */
  async #check(): Promise<void> {
    const { database, session, signal } = this.#context;
    this.needs_check = false;
    this.#records_ids ||= await mayInsert(database, 'message_ids');
    // The database is read first, so that a mark of the cluster can be lower only if the cluster has gone back.
    const select = 'select * from phxqueue.sources where queue = $1 order by number';
    const sources = await selectRows<Source>(database, select, [this.name]);
    const reply = await session.request<{ sources: Marks[] }>('GET', pathOf(this.name, 'sources'), { signal });
    const marks = new Map(reply.sources.map((each) => [each.id, each]));
    for (const source of sources) {
      const stored_through = marks.get(source.id)?.stored_through ?? 0;
      if (stored_through < source.sent_through) await this.#rewind(source, stored_through);
    }
    const newest = sources.at(-1);
    const is_reusable = newest && (marks.get(newest.id)?.highest_sequence ?? 0) <= newest.numbered_through;
    this.#current = is_reusable ? newest : undefined;
    await this.#retryRefused();
    this.#has_old_rows = true;
  }

  /** All rows return before any is numbered, which keeps their order. */
  async #retryRefused(): Promise<void> {
    // Locking the lease is a write, which an idle queue should not cause.
    const select = 'select id from phxqueue.failed where queue = $1 and code = any($2) limit 1';
    if ((await selectRows(this.#context.database, select, [this.name, QUEUE_REFUSALS])).length === 0) return;
    while ((await this.#callAsHolder('retry', this.name, QUEUE_REFUSALS, CHUNK_ROWS_MAX)) === CHUNK_ROWS_MAX);
  }

  async #rewind({ number, sent_through }: Source, stored_through: number): Promise<void> {
    const { session, report } = this.#context;
    const fields = { queue: this.name, rows: sent_through - stored_through };
    session.logger.warn(fields, 'queue lacks messages that it had confirmed, sending them again');
    const problem = await this.#call<string | null>('rewind', number, stored_through);
    if (problem !== null) report(new PhxQueueError('no_longer_kept', problem), this.name, 'outbox rows are lost');
  }

  /** Resolves to whether another batch should follow at once. */
  async #sendBatch(): Promise<boolean> {
    const known = [this.#current?.id, this.#current?.numbered_through];
    const batch = await this.#call<Batch | null>('next_batch', this.#context.id, this.name, ...known, this.#rows_max);
    if (batch === null) return false;
    const { id, source, previous, first, numbered_through, messages } = batch;
    if (numbered_through !== null) this.#current = { id, numbered_through };
    const { ids, error } = await postBatch(this.#context.session, this.name, batch, this.#context.signal);
    // If some partitions have stored their parts, the repetition of the batch does not return those ids again.
    if (this.#records_ids) await recordIds(this.#context.database, this.name, messages, ids);
    if (error === undefined) {
      await this.#call('confirm', source, previous, first + messages.length - 1);
      const is_full = messages.length === this.#rows_max;
      this.#rows_max = Math.min(2 * this.#rows_max, BATCH_MESSAGES_MAX);
      // A notification or a poll finds new rows, but not those that were numbered earlier.
      return is_full || numbered_through === null;
    }
    if (messages.length > 1 && (isAboutRows(error) || isFull(error))) {
      // Halving finds the row at fault, or the part for which the queue has room.
      this.#rows_max = Math.ceil(messages.length / 2);
    } else if (isAboutRows(error)) {
      await this.#callAsHolder('fail_row', source, first, error.code, toAscii(error.message));
      this.#context.report(error, this.name, 'outbox row is set aside');
    } else {
      throw error;
    }
    return true;
  }

  async #setQueueAside(error: PhxQueueError): Promise<boolean> {
    this.is_forbidden = error.code === 'forbidden';
    const count = await this.#callAsHolder<number>('fail_queue', this.name, error.code, error.message);
    if (count > 0) this.#context.report(error, this.name, 'outbox rows are set aside until their queue accepts them');
    if (error.code !== 'queue_not_found') return count > 0;
    await this.#deleteOldRows(false);
    return count > 0 || this.#has_old_rows;
  }

  /** Resolves to whether it has found a row that makes PostgreSQL fail to return its batch. */
  async #setUnreadableAside(): Promise<boolean> {
    const problem = await this.#callAsHolder<string | null>('fail_unreadable', this.name);
    if (problem === null) return false;
    this.#context.report(new PhxQueueError('invalid_body', problem), this.name, 'outbox row is set aside');
    return true;
  }

  async #deleteOldRows(has_queue: boolean): Promise<void> {
    const { database, keep_ms } = this.#context;
    this.#has_old_rows = await this.#call<boolean>('delete_sent', this.name, keep_ms);
    if (this.#records_ids && (await deleteOldIds(database, this.name, keep_ms))) this.#has_old_rows = true;
    const select = 'select phxqueue.delete_sources($1, $2) as id';
    const deleted = await selectRows<{ id: string }>(database, select, [this.name, has_queue]);
    if (!has_queue) return;
    for (const { id } of deleted) await this.#forget(id);
  }

  async #forget(source: string): Promise<void> {
    const { session, signal } = this.#context;
    const path = pathOf(this.name, 'sources', source);
    try {
      await session.request('DELETE', path, { query: { force: true }, signal });
    } catch (error) {
      if (!(error instanceof PhxQueueError) || error.code !== 'invalid_argument') throw error;
      // A node of 0.3.0 does not know the parameter.
      await session.request('DELETE', path, { signal });
    }
  }

  /** Calls a function of the schema, and resolves to its result, whose type the caller states. */
  async #call<Result = unknown>(name: string, ...values: unknown[]): Promise<Result> {
    const [row] = await commitAndRead<{ result: Result }>(this.#context.database, selectCall(name, values), values);
    return row?.result as Result;
  }

  /** Like `#call`, but locks the lease first, so that no successor sends while the function moves rows. */
  async #callAsHolder<Result = unknown>(name: string, ...values: unknown[]): Promise<Result> {
    const { database, id } = this.#context;
    const lease = `select from phxqueue.relay where holder = $${values.length + 1} for update`;
    const select = `${selectCall(name, values)} from (${lease}) held`;
    const [row] = await commitAndRead<{ result: Result }>(database, select, [...values, id]);
    if (row === undefined) throw new LeaseLost();
    return row.result;
  }
}

function selectCall(name: string, values: readonly unknown[]): string {
  return `select phxqueue.${name}(${values.map((_, at) => `$${at + 1}`).join()}) as result`;
}
