/** Stores the `sendOnAck` messages of the inbox's handlers in their transactions, and sends them after the commit. */
import type { Pool, QueryResult } from 'pg';
import { BATCH_MESSAGES_MAX } from '../common/api_limits.js';
import { describeError } from '../common/describe.js';
import { now, startTimer } from '../sdk/clock.js';
import { PhxQueueError } from '../sdk/errors.js';
import { Source } from '../sdk/sending/source.js';
import type { Session } from '../sdk/session.js';
import { pause } from '../sdk/waiting.js';
import { pathOf } from '../sdk/wire.js';
import { isAboutRows, type NumberedBatch, postBatch, withoutNul } from './batch.js';
import { ignoreError, mayInsert, type Queryable, runQuery, selectRows } from './database.js';
import { NEW_SOURCE } from './follow_up_functions.js';
import { QUEUE_REFUSALS } from './queue_relay.js';
import { CHUNK_ROWS_MAX } from './relay_functions.js';

/** How often a client looks for follow-ups that a failure has left unsent, and deletes old ones. */
const SWEEP_MS = 5_000;
/** The same after a sweep that found none. It exceeds the default idle timeout of a pool, so a program can exit. */
const IDLE_SWEEP_MS = 12_000;
/** An ack waits this long for its follow-ups to be sent. They are safe in the database meanwhile. */
const WAIT_MS_MAX = 2_000;
/** How often a lasting problem is logged. */
const REPORT_MS = 30_000;

/** The messages are passed as texts, because PostgreSQL cannot take JSON apart that has the character NUL. */
const INSERT = `insert into phxqueue.follow_ups (message_id, from_queue, group_name, expires_at, queue, message)
  select $1, $2, $3, now() + $4 * interval '1 ms', queue, message::json
  from unnest($5::text[], $6::text[]) with ordinality as given(queue, message, place) order by place`;
const UNSENT = 'queue = $1 and not is_sent and source = $2 and sequence is not null';
const CONFIRM = `update phxqueue.follow_ups set is_sent = true, expires_at = greatest(expires_at, now() + interval '1 h')
  where ${UNSENT} and sequence < $3`;
/** For a source that the queue will never know, because some of its rows went to an older queue of that name. */
const CHANGE_SOURCE = `update phxqueue.follow_ups set source = (select ${NEW_SOURCE}) where ${UNSENT} and exists (
  select from phxqueue.follow_ups where queue = $1 and is_sent and source = $2 and created_at <= $3)`;
/** The rows keep their numbers, so that a partition that has not gone back discards those that it has. */
const REWIND = `update phxqueue.follow_ups set is_sent = false where id = any(array(
    select id from phxqueue.follow_ups where queue = $1 and is_sent and source = $2 and sequence > $3 and created_at > $4
    order by sequence desc limit ${CHUNK_ROWS_MAX} for update))
  returning 1`;
/** The last sent row of each source, with one index lookup for each. */
const LAST_SENT = `with recursive last as (
    select f.* from unnest($1::text[]) as given(name), lateral (${lastSent('from_queue = name')}) f
    union all
    select f.* from last, lateral (${lastSent('from_queue = last.from_queue and source < last.source')}) f
  ) select * from last`;
const SET_ASIDE = `with taken as (delete from phxqueue.follow_ups where ${UNSENT} and sequence = $3 returning *)
  insert into phxqueue.failed (id, queue, message, created_at, code, error)
  select 0, queue, message, created_at, $4, $5 from taken`;
/** Returns the sources whose last rows it has deleted. */
const DELETE_OLD = `with gone as (
    delete from phxqueue.follow_ups where id = any(array(
      select id from phxqueue.follow_ups where is_sent and expires_at < now()
      order by expires_at limit $1 for update skip locked))
    returning id, queue, source, sequence
  ), sources as (select queue, source, max(sequence) as last from gone group by queue, source)
  select queue, source from sources s
  where source is distinct from (select source from phxqueue.follow_ups
      where queue = s.queue and is_sent and sequence > s.last order by sequence limit 1)
    and source is distinct from (select source from phxqueue.follow_ups
      where queue = s.queue and is_sent and sequence < s.last and id not in (select id from gone)
      order by sequence desc limit 1)
    and not exists (select from phxqueue.follow_ups where queue = s.queue and not is_sent and source = s.source)`;

/** A row that its queue has confirmed. */
interface SentRow {
  readonly queue: string;
  readonly source: string;
  readonly sequence: number;
  readonly created_at?: string;
}

/** The sends to one queue: the pass in progress, and the one that waits for it. */
interface Passes {
  running: Promise<void>;
  next: Promise<void> | undefined;
}

const senders = new WeakMap<Session, WeakMap<Pool, FollowUps>>();

/** The follow-ups of one client and one pool. Any number of processes may send the same rows at once. */
export class FollowUps {
  readonly #pool: Pool;
  readonly #session: Session;
  /** The queues that the client works on. It sends no other follow-ups, for which it may lack the rights. */
  readonly #from_queues = new Set<string>();
  readonly #passes = new Map<string, Passes>();
  #has_table = false;
  #stored_rows = 0;
  #report_at_ms = 0;

  private constructor(pool: Pool, session: Session) {
    this.#pool = pool;
    this.#session = session;
    this.#sweepIn(0);
  }

  /** Returns the sender, which looks after the follow-ups of `from_queue` until the client or the pool is closed. */
  static of(pool: Pool, session: Session, from_queue: string): FollowUps {
    const by_pool = senders.get(session) ?? new WeakMap<Pool, FollowUps>();
    const sender = by_pool.get(pool) ?? new FollowUps(pool, session);
    senders.set(session, by_pool.set(pool, sender));
    sender.#from_queues.add(from_queue);
    return sender;
  }

  /**
   * Stores the elements of an ack's `send` for a row of the inbox, and resolves to the names of their queues. It stores
   * nothing, and resolves to undefined, if the schema has not been migrated.
   */
  async store(tx: Queryable, row: string[], sends: readonly object[], keep_ms: number): Promise<string[] | undefined> {
    if (!(await this.#hasTable(tx))) {
      const problem = 'the table phxqueue.follow_ups is missing or not granted: run outbox.install as the owner';
      this.#report(problem, undefined, 'a cancelled message can lose its follow-ups');
      return undefined;
    }
    const parts = (sends as readonly { queue: string }[]).map(({ queue, ...message }) => ({ queue, message }));
    const queues = parts.map(({ queue }) => queue);
    await tx.query(INSERT, [...row, keep_ms, queues, parts.map(({ message }) => JSON.stringify(message))]);
    this.#stored_rows += sends.length;
    return [...new Set(queues)];
  }

  /** Makes the follow-ups of a row of the inbox unsent again if their queue lacks them, even a newer one of its name. */
  async takeBackLost(row: string[]): Promise<void> {
    const select = `select queue, source, max(sequence) as sequence, array_agg(id) as ids from phxqueue.follow_ups
      where message_id = $1 and from_queue = $2 and group_name = $3 and is_sent group by queue, source`;
    const lost = `update phxqueue.follow_ups set is_sent = false, source = null, sequence = null
      where id = any($1) and is_sent and source = $2 and created_at <= $3`;
    for (const sent of await selectRows<SentRow & { ids: number[] }>(this.#pool, select, row)) {
      const queue_created_at = await this.#rewind(sent);
      if (queue_created_at !== undefined) await runQuery(this.#pool, lost, [sent.ids, sent.source, queue_created_at]);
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
      count = (await runQuery(this.#pool, REWIND, values)).rows.length;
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
      const error = await postBatch(this.#session, queue, batch);
      if (!(error instanceof PhxQueueError)) {
        await runQuery(this.#pool, CONFIRM, [queue, id, first + messages.length]);
        if (batch.is_last) return;
        rows_max = Math.min(2 * rows_max, BATCH_MESSAGES_MAX);
      } else if (error.code === 'source_behind' && previous > 0) {
        const queue_created_at = await this.#rewind({ queue, source: id, sequence: previous });
        if (queue_created_at !== undefined) await runQuery(this.#pool, CHANGE_SOURCE, [queue, id, queue_created_at]);
      } else if (messages.length > 1 && (isAboutRows(error) || error.code.endsWith('_full'))) {
        rows_max = Math.ceil(messages.length / 2);
      } else if (isAboutRows(error)) {
        await runQuery(this.#pool, SET_ASIDE, [queue, id, first, error.code, withoutNul(error.message)]);
        this.#session.logger.warn({ queue, error: error.message }, 'follow-up is set aside');
      } else {
        throw error;
      }
    }
  }

  /**
   * At a stricter isolation level, the function would miss the numbers of the worker whose lock it has waited for. Both
   * statements share a query, so that a frozen worker holds no lock. Such a query cannot have parameters.
   */
  async #nextBatch(queue: string, rows_max: number): Promise<(NumberedBatch & { is_last: boolean }) | null> {
    const name = `E'${queue.replace(/['\\]/g, '$&$&')}'`;
    const select = `select phxqueue.next_follow_ups(${name}, ${rows_max})::text as batch`;
    const results: unknown = await runQuery(this.#pool, `set transaction isolation level read committed; ${select}`);
    return JSON.parse((results as QueryResult[])[1]?.rows[0].batch ?? 'null');
  }

  #sweepIn(wait_ms: number): void {
    const sweep = async (): Promise<void> => {
      if (this.#isClosed()) return;
      const is_idle = await this.#sweep().catch((error: unknown) => this.#report(error, undefined));
      this.#sweepIn(is_idle ? IDLE_SWEEP_MS : SWEEP_MS);
    };
    startTimer(sweep, wait_ms)?.unref();
  }

  /** Resolves to true if it has found no work. */
  async #sweep(): Promise<boolean> {
    if (!(await this.#hasTable(this.#pool))) return true;
    const from_queues = [[...this.#from_queues]];
    // No delivery brings back the follow-ups whose ack was in a backup, so look for them even while nothing is sent.
    const checks = (await selectRows<SentRow>(this.#pool, LAST_SENT, from_queues)).map((sent) =>
      this.#rewind(sent).catch((error: unknown) => isQueueRefusal(error) || this.#report(error, sent.queue)),
    );
    await inTime(checks);
    const select = 'select distinct queue from phxqueue.follow_ups where not is_sent and from_queue = any($1)';
    const unsent = await selectRows<{ queue: string }>(this.#pool, select, from_queues);
    for (const { queue } of unsent) {
      this.#pass(queue).catch((error: unknown) => this.#report(error, queue));
    }
    // The deletions keep up with any rate of new rows.
    const rows_max = CHUNK_ROWS_MAX + this.#stored_rows;
    this.#stored_rows = 0;
    const { rows } = await runQuery(this.#pool, DELETE_OLD, [rows_max]);
    for (const { queue, source } of rows as { queue: string; source: string }[]) {
      await this.#source(queue, source).delete({ force: true }).catch(ignoreError);
    }
    return unsent.length === 0 && rows_max === CHUNK_ROWS_MAX;
  }

  async #hasTable(database: Queryable): Promise<boolean> {
    this.#has_table ||= await mayInsert(database, 'follow_ups');
    return this.#has_table;
  }

  #source(queue: string, id: string): Source<never> {
    return new Source(this.#session, queue, id, (body) => body);
  }

  #isClosed(): boolean {
    return this.#session.is_closing || this.#pool.ending;
  }

  #report(error: unknown, queue: string | undefined, line = 'cannot send follow-ups, retrying'): void {
    if (this.#isClosed() || now() < this.#report_at_ms) return;
    this.#report_at_ms = now() + REPORT_MS;
    this.#session.logger.warn({ queue, error: describeError(error) }, line);
  }
}

/** Waits for some requests, but not for a queue that does not answer. */
async function inTime(requests: readonly Promise<unknown>[]): Promise<void> {
  const ended = new AbortController();
  await Promise.race([Promise.all(requests), pause(WAIT_MS_MAX, ended.signal)]).finally(() => ended.abort());
}

function isQueueRefusal(error: unknown): boolean {
  return error instanceof PhxQueueError && QUEUE_REFUSALS.includes(error.code);
}

function lastSent(condition: string): string {
  return `select from_queue, queue, source, sequence, created_at from phxqueue.follow_ups
    where is_sent and ${condition} order by source desc, sequence desc limit 1`;
}
