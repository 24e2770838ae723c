/** Finds the sender for a message's follow-ups, and looks regularly for follow-ups that a failure has left unsent. */
import type { Pool } from 'pg';
import { shared } from '../../common/copies.js';
import { describeError } from '../../common/text/describe.js';
import { now, startTimer } from '../../sdk/base/clock.js';
import type { Session } from '../../sdk/session/session.js';
import { type Queryable, queryableOf, selectRows } from '../database.js';
import { clusterNumber, clusterOfQueue, clusterOfReceipt } from './clusters.js';
import type { Cluster } from './follow_up_statements.js';
import { FollowUps } from './follow_ups.js';

/** How often a client looks for follow-ups that a failure has left unsent, and deletes old ones. */
const SWEEP_MS = 5_000;
/** The same after a sweep that found none. It exceeds the default idle timeout of a pool, so a program can exit. */
const IDLE_SWEEP_MS = 12_000;
/** How often a lasting problem is logged. */
const REPORT_MS = 30_000;

/** Whether the role may insert into each table. It is null if the schema lacks the table. */
const RIGHTS = `select has_table_privilege(to_regclass('phxqueue.follow_ups'), 'insert') as follow_ups,
  has_table_privilege(to_regclass('phxqueue.clusters'), 'insert') as clusters`;

const INSTANCES = shared('follow-up senders', new WeakMap<Session, WeakMap<Pool, FollowUpSenders>>());

/** The senders of one client and one pool. There are several if the client's address has led to several clusters. */
export class FollowUpSenders {
  readonly #pool: Pool;
  readonly #session: Session;
  /**
   * The queues that the client works on, with the ids of their clusters once they are known. The client looks for no
   * other follow-ups, for which it may lack the rights.
   */
  readonly #from_queues = new Map<string, string | undefined>();
  readonly #by_cluster = new Map<string, FollowUps>();
  /** The sender for the schema of release 0.4.0, which does not tell clusters apart. */
  #unmigrated: FollowUps | undefined;
  #report_at_ms = 0;

  private constructor(pool: Pool, session: Session) {
    this.#pool = pool;
    this.#session = session;
    this.#sweepIn(0);
  }

  /** Returns the senders, which look after the follow-ups of `from_queue` until the client or the pool is closed. */
  static of(pool: Pool, session: Session, from_queue: string): FollowUpSenders {
    const by_pool = INSTANCES.get(session) ?? new WeakMap<Pool, FollowUpSenders>();
    const senders = by_pool.get(pool) ?? new FollowUpSenders(pool, session);
    INSTANCES.set(session, by_pool.set(pool, senders));
    senders.addQueue(from_queue);
    return senders;
  }

  /** Adds a queue that the client works on. Another copy of the package may be the caller. */
  addQueue(from_queue: string): void {
    if (!this.#from_queues.has(from_queue)) this.#from_queues.set(from_queue, undefined);
  }

  /** Resolves to the sender for a delivery, or to undefined if the role can use no table of follow-ups. */
  forDelivery(database: Queryable, from_queue: string, receipt: string): Promise<FollowUps | undefined> {
    const id = clusterOfReceipt(receipt);
    this.#from_queues.set(from_queue, id);
    return this.#senderOf(database, id);
  }

  /** Logs that an ack has to carry follow-ups. */
  reportMissingTable(): void {
    const problem =
      'phxqueue.follow_ups or phxqueue.clusters is missing or not granted: run outbox.install as the owner';
    this.#report(problem, undefined, 'a cancelled message can lose its follow-ups');
  }

  async #senderOf(database: Queryable, id: string | undefined): Promise<FollowUps | undefined> {
    const known = id === undefined ? undefined : this.#by_cluster.get(id);
    if (known !== undefined) return known;
    const [may] = await selectRows<{ follow_ups: boolean | null; clusters: boolean | null }>(database, RIGHTS);
    if (!may?.follow_ups || may.clusters === false) return undefined;
    const newSender = (cluster?: Cluster): FollowUps =>
      new FollowUps(queryableOf(this.#pool), this.#session, cluster, (error, queue) => this.#report(error, queue));
    if (may.clusters === null) {
      this.#unmigrated ??= newSender();
      return this.#unmigrated;
    }
    if (id === undefined) return undefined;
    const number = await clusterNumber(database, this.#session, id);
    if (!this.#by_cluster.has(id)) this.#by_cluster.set(id, newSender({ number, id }));
    return this.#by_cluster.get(id);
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
    const queues_by_cluster = new Map<string | undefined, string[]>();
    for (const [queue, known_id] of this.#from_queues) {
      const id = known_id ?? (await this.#askCluster(queue).catch((error) => void this.#report(error, queue)));
      queues_by_cluster.set(id, [...(queues_by_cluster.get(id) ?? []), queue]);
    }
    let is_idle = true;
    for (const [id, queues] of queues_by_cluster) {
      // The client's address may have been switched to another cluster since the last delivery.
      const isConnected = async (queue: string): Promise<boolean> => ((await this.#askCluster(queue)) ?? id) === id;
      const sender = await this.#senderOf(queryableOf(this.#pool), id);
      if (sender !== undefined && !(await sender.sweep(queues, isConnected))) is_idle = false;
    }
    return is_idle;
  }

  async #askCluster(queue: string): Promise<string | undefined> {
    const id = await clusterOfQueue(this.#session, queue);
    if (id !== undefined) this.#from_queues.set(queue, id);
    return id;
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
