/** Stores the `sendOnAck` messages of the inbox's handlers in their transactions, and sends them after the commit. */
import { BATCH_MESSAGES_MAX } from '../../common/queue_api/api_limits.js';
import { Source } from '../../sdk/api/source.js';
import { isFull, PhxQueueError } from '../../sdk/base/errors.js';
import { pause } from '../../sdk/base/waiting.js';
import { pathOf } from '../../sdk/formats/wire.js';
import type { Session } from '../../sdk/session/session.js';
import { isAboutRows, type NumberedBatch, postBatch, QUEUE_REFUSALS, toRowText } from '../batch.js';
import { ignoreError } from '../connections.js';
import { commitAndRead, type Queryable, runQuery, selectRows, toAscii } from '../database.js';
import { CHUNK_ROWS_MAX } from '../schema/relay_functions.js';
import {
  CHANGE_SOURCE,
  type Cluster,
  CONFIRM,
  REWIND,
  type Statements,
  statementsFor,
} from './follow_up_statements.js';

/** An ack waits this long for its follow-ups to be sent. They are safe in the database meanwhile. */
const WAIT_MS_MAX = 2_000;

/** A row that its queue has confirmed. */
interface SentRow {
  readonly queue: string;
  readonly source: string;
  readonly sequence: number;
  readonly created_at?: string;
}

/** The result of `phxqueue.next_follow_ups`. */
type Batch = NumberedBatch & { readonly is_last: boolean };

/** The sends to one queue: the pass in progress, and the one that waits for it. */
interface Passes {
  running: Promise<void>;
  next: Promise<void> | undefined;
}

/** The follow-ups of one cluster. Any number of processes may send the same rows at once. */
export class FollowUps {
  readonly #database: Queryable;
  readonly #session: Session;
  readonly #sql: Statements;
  readonly #report: (error: unknown, queue: string) => void;
  readonly #passes = new Map<string, Passes>();
  #stored_rows = 0;

  /** The schema of release 0.4.0 has no `cluster`. */
  constructor(
    database: Queryable,
    session: Session,
    cluster: Cluster | undefined,
    report: (error: unknown, queue: string) => void,
  ) {
    this.#database = database;
    this.#session = session;
    this.#sql = statementsFor(cluster);
    this.#report = report;
  }

  /** Stores the elements of an ack's `send` for a row of the inbox, and resolves to the names of their queues. */
  async store(tx: Queryable, row: string[], sends: readonly object[], keep_ms: number): Promise<string[]> {
    const parts = (sends as readonly { queue: string }[]).map(({ queue, ...message }) => ({ queue, message }));
    const queues = parts.map(({ queue }) => queue);
    await tx.query(this.#sql.insert, [...row, keep_ms, queues, parts.map(({ message }) => toRowText(message))]);
    this.#stored_rows += sends.length;
    return [...new Set(queues)];
  }

  /** Makes the follow-ups of a row of the inbox unsent again if their queue lacks them, even a newer one of its name. */
  async takeBackLost(row: string[]): Promise<void> {
    const lost = `update phxqueue.follow_ups set is_sent = false, source = null, sequence = null
      where id = any($1) and is_sent and source = $2 and created_at <= $3`;
    for (const sent of await selectRows<SentRow & { ids: number[] }>(this.#database, this.#sql.sent_of_row, row)) {
      const queue_created_at = await this.#rewind(sent);
      if (queue_created_at !== undefined)
        await runQuery(this.#database, lost, [sent.ids, sent.source, queue_created_at]);
    }
  }

  /**
   * Makes the rows of a source unsent again that their queue has lost in a restore. If the queue does not know the
   * source, this leaves out the rows that are older than the queue, and resolves to the time of its creation.
   */
  async #rewind({ queue, source, sequence, created_at }: SentRow): Promise<string | undefined> {
    // The row was read first, so the cluster's mark can be lower only if the cluster has gone back.
    const { storedThrough, highestSequence } = await this.#source(queue, source).info();
    if (storedThrough >= sequence) return undefined;
    const info =
      highestSequence > 0 ? undefined : await this.#session.request<{ created_at: string }>('GET', pathOf(queue));
    if (info && created_at && Date.parse(created_at) <= Date.parse(info.created_at)) return info.created_at;
    const values = [queue, source, storedThrough, info?.created_at ?? 'epoch'];
    for (let count = CHUNK_ROWS_MAX; count === CHUNK_ROWS_MAX; ) {
      count = (await commitAndRead(this.#database, REWIND, values)).length;
      if (count > 0) this.#session.logger.warn({ queue, rows: count }, 'queue lacks follow-ups, sending them again');
    }
    return info?.created_at;
  }

  /** Sends the committed follow-ups of some queues. It rejects only if a queue refuses them until an operator acts. */
  async send(queues: readonly string[]): Promise<void> {
    const sending = queues.map((queue) =>
      this.#pass(queue).catch((error: unknown) => {
        if (isQueueRefusal(error)) throw error;
        this.#report(error, queue);
      }),
    );
    await inTime(sending);
  }

  /** Resolves after a pass that begins after this call. Concurrent calls share it. */
  #pass(queue: string): Promise<void> {
    const passes = this.#passes.get(queue) ?? { running: Promise.resolve(), next: undefined };
    this.#passes.set(queue, passes);
    passes.next ??= passes.running.then(() => {
      const pass = this.#sendAll(queue);
      passes.next = undefined;
      passes.running = pass.catch(ignoreError).then(() => {
        if (passes.next === undefined) this.#passes.delete(queue);
      });
      return pass;
    });
    return passes.next;
  }

  async #sendAll(queue: string): Promise<void> {
    for (let rows_max = BATCH_MESSAGES_MAX; ; ) {
      const batch = await this.#nextBatch(queue, rows_max);
      if (!batch) return;
      const { id, first, previous, messages } = batch;
      const { error } = await postBatch(this.#session, queue, batch);
      if (error === undefined) {
        await runQuery(this.#database, CONFIRM, [queue, id, first + messages.length]);
        if (batch.is_last) return;
        rows_max = Math.min(2 * rows_max, BATCH_MESSAGES_MAX);
      } else if (error.code === 'source_behind' && previous > 0) {
        const queue_created_at = await this.#rewind({ queue, source: id, sequence: previous });
        if (queue_created_at !== undefined)
          await runQuery(this.#database, CHANGE_SOURCE, [queue, id, queue_created_at]);
      } else if (messages.length > 1 && (isAboutRows(error) || isFull(error))) {
        rows_max = Math.ceil(messages.length / 2);
      } else if (isAboutRows(error)) {
        await runQuery(this.#database, this.#sql.set_aside, [queue, id, first, error.code, toAscii(error.message)]);
        this.#session.logger.warn({ queue, error: error.message }, 'follow-up is set aside');
      } else {
        throw error;
      }
    }
  }

  async #nextBatch(queue: string, rows_max: number): Promise<Batch | null | undefined> {
    const [row] = await commitAndRead<{ batch: Batch | null }>(this.#database, this.#sql.next_batch, [queue, rows_max]);
    return row?.batch;
  }

  /**
   * Sends the follow-ups of some queues that are unsent or lost, and deletes old ones. It resolves to true if it has found
   * no work. `isConnected` checks through one of these queues that the client still reaches this cluster.
   */
  async sweep(from_queues: readonly string[], isConnected: (from_queue: string) => Promise<boolean>): Promise<boolean> {
    // No delivery brings back the follow-ups whose ack was in a backup, so look for them even while nothing is sent.
    const last_sent = await selectRows<SentRow & { from_queue: string }>(this.#database, this.#sql.last_sent, [
      from_queues,
    ]);
    if (last_sent[0] !== undefined && !(await isConnected(last_sent[0].from_queue))) return false;
    const checks = last_sent.map((sent) =>
      this.#rewind(sent).catch((error: unknown) => isQueueRefusal(error) || this.#report(error, sent.queue)),
    );
    await inTime(checks);
    const unsent = await selectRows<{ queue: string; from_queue: string }>(this.#database, this.#sql.unsent, [
      from_queues,
    ]);
    const unchecked = last_sent.length === 0 ? unsent[0] : undefined;
    if (unchecked !== undefined && !(await isConnected(unchecked.from_queue))) return false;
    for (const { queue } of unsent) {
      this.#pass(queue).catch((error: unknown) => this.#report(error, queue));
    }
    // The deletions keep up with any rate of new rows.
    const rows_max = CHUNK_ROWS_MAX + this.#stored_rows;
    this.#stored_rows = 0;
    const { rows } = await runQuery(this.#database, this.#sql.delete_old, [rows_max]);
    for (const { queue, source } of rows as { queue: string; source: string }[]) {
      await this.#source(queue, source).delete({ force: true }).catch(ignoreError);
    }
    return unsent.length === 0 && rows_max === CHUNK_ROWS_MAX;
  }

  #source(queue: string, id: string): Source<never> {
    return new Source(this.#session, queue, id, (body) => body);
  }
}

/** Waits for some requests, but not for a queue that does not answer. */
async function inTime(requests: readonly Promise<unknown>[]): Promise<void> {
  const ended = new AbortController();
  await Promise.race([Promise.all(requests), pause(WAIT_MS_MAX, ended.signal)]).finally(() => ended.abort());
}

/** Whether a queue refuses all rows until an operator acts. */
export function isQueueRefusal(error: unknown): boolean {
  return error instanceof PhxQueueError && QUEUE_REFUSALS.includes(error.code);
}
