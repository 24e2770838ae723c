/** Stores the `sendOnAck` messages of the inbox's handlers in their transactions, and sends them after the commit. */
import type { Pool } from 'pg';
import { BATCH_MESSAGES_MAX } from '../common/api_limits.js';
import { describeError } from '../common/describe.js';
import { now, startTimer } from '../sdk/clock.js';
import { PhxQueueError } from '../sdk/errors.js';
import { Source } from '../sdk/sending/source.js';
import type { Session } from '../sdk/session.js';
import { pause } from '../sdk/waiting.js';
import { isAboutRows, type NumberedBatch, postBatch, withoutNul } from './batch.js';
import { ignoreError, mayInsert, type Queryable, runQuery, selectRows } from './database.js';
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
const CHANGE_SOURCE = `update phxqueue.follow_ups set source = (select 'inbox-' || gen_random_uuid()) where ${UNSENT}`;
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

  /** Makes the follow-ups of a row of the inbox unsent again if their queue lacks them, as it may after a restore. */
  async takeBackLost(row: string[]): Promise<void> {
    const select = `select queue, source, array_agg(id) as ids from phxqueue.follow_ups
      where message_id = $1 and from_queue = $2 and group_name = $3 and is_sent group by queue, source`;
    const lost = `update phxqueue.follow_ups set is_sent = false, source = null, sequence = null
      where id = any($1) and is_sent and source = $2 and sequence > $3`;
    // The rows are read first, so that the cluster's mark can be lower only if the cluster has gone back.
    const sent = await selectRows<{ queue: string; source: string; ids: number[] }>(this.#pool, select, row);
    for (const { queue, source, ids } of sent) {
      const { storedThrough } = await this.#source(queue, source).info();
      await runQuery(this.#pool, lost, [ids, source, storedThrough]);
    }
  }

  /** Sends the committed follow-ups of some queues. It rejects only if a queue refuses them until an operator acts. */
  async send(queues: readonly string[]): Promise<void> {
    const ended = new AbortController();
    const sending = queues.map((queue) =>
      this.#pass(queue).catch((error: unknown) => {
        if (error instanceof PhxQueueError && QUEUE_REFUSALS.includes(error.code)) throw error;
        this.#report(error, queue);
      }),
    );
    await Promise.race([Promise.all(sending), pause(WAIT_MS_MAX, ended.signal)]).finally(() => ended.abort());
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
    type Row = { batch: (NumberedBatch & { is_last: boolean }) | null };
    const select = 'select phxqueue.next_follow_ups($1, $2) as batch';
    for (let rows_max = BATCH_MESSAGES_MAX; ; ) {
      const batch = (await selectRows<Row>(this.#pool, select, [queue, rows_max]))[0]?.batch;
      if (!batch) return;
      const { id, first, previous, messages } = batch;
      const error = await postBatch(this.#session, queue, batch);
      if (!(error instanceof PhxQueueError)) {
        await runQuery(this.#pool, CONFIRM, [queue, id, first + messages.length]);
        if (batch.is_last) return;
        rows_max = Math.min(2 * rows_max, BATCH_MESSAGES_MAX);
      } else if (error.code === 'source_behind' && previous > 0) {
        // The old source keeps its mark, which shows `takeBackLost` what the queue lacks.
        await runQuery(this.#pool, CHANGE_SOURCE, [queue, id]);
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
    const select = 'select distinct queue from phxqueue.follow_ups where not is_sent and from_queue = any($1)';
    const unsent = await selectRows<{ queue: string }>(this.#pool, select, [[...this.#from_queues]]);
    for (const { queue } of unsent) {
      this.#pass(queue).catch((error: unknown) => this.#report(error, queue));
    }
    // The deletions keep up with any rate of new rows.
    const rows_max = CHUNK_ROWS_MAX + this.#stored_rows;
    this.#stored_rows = 0;
    const { rows } = await runQuery(this.#pool, DELETE_OLD, [rows_max]);
    for (const { queue, source } of rows as { queue: string; source: string }[]) {
      await this.#source(queue, source).delete().catch(ignoreError);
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
