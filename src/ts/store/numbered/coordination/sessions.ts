/**
 * This folder holds the state with which a master coordinates consumers: sessions, takeovers and rate limits. All of it
 * is in memory only.
 *
 * Sessions: the master of a queue serves each consumer group through one process at a time, and counts the processes
 * that died with items in flight. The process that is served is the holder of the session, and any other process is a
 * standby. A new master rebuilds the sessions from the `session_state` of each Get, which says whether its sender was
 * the holder or a standby before.
 * It counts crashes from zero, so after a failover it takes longer to identify an item that crashes its consumer.
 */
import { type Crash, type GetRequest, SessionState } from '../../../protocol/messages.js';
import type { RpcCaller } from '../../../rpc/server/connection.js';
import { cursorFromWire } from '../../shared/cursor.js';
import { CONSUMER_GROUP_MAX, type GroupCursor } from '../queue/cursors.js';

/** A process that sends no Get for this long loses its session. Consumers poll at least every 3 s. */
export const SESSION_TIMEOUT_MS = 10_000;
/** How long a standby waits once the holder seems gone, in milliseconds. A live holder reconnects sooner. */
export const RECONNECT_GRACE_MS = 250;
/** How long a new master keeps a standby waiting for the process that served under the old master. */
export const FAILOVER_GRACE_MS = 5_000;
/** Crashes that are remembered for one queue and consumer group; the oldest one is dropped first. */
export const CRASHES_MAX = 32;
/** Processes whose latest connection is remembered; the oldest one is dropped first. */
const PROCESSES_MAX = 4_096;

type SessionKey = Pick<GetRequest, 'queue_id' | 'consumer_group_id'>;

/** The fields of a Get that sessions depend on. */
export type SessionRequest = SessionKey &
  Pick<GetRequest, 'process_id' | 'session_state' | 'isolated_cursor_id' | 'fence_token' | 'taken_over_by'>;

/**
 * What takeovers.ts knows about the sender of a Get. `before_owner`: it is the substitute of an owner that has stopped
 * polling. `after_substitute`: it is the owner, and a substitute may still serve the queue.
 */
export type Precedence = 'before_owner' | 'after_substitute' | 'equal';

/** The connection of a process's latest Get for any queue. */
interface Process {
  connection: Pick<RpcCaller, 'gone'>;
}

interface Holder {
  readonly process: Process;
  /** The holder's latest Get, with its connection and arrival time. */
  readonly request: SessionRequest;
  readonly connection: Pick<RpcCaller, 'gone'>;
  readonly seen_ms: number;
}

interface Session {
  /** Null before the first Get, and after a graceful shutdown. */
  holder: Holder | null;
  /** Another master may have granted the session since this replica did. */
  in_doubt: boolean;
  /** When a standby first asked for the session while the holder seemed gone or `in_doubt` was set. */
  contested_ms: number | null;
  crashes: readonly (Crash & { readonly process_id: bigint })[];
}

/** Decides which process serves a queue for a consumer group. Each queue and consumer group has at most one session. */
export class Sessions {
  readonly #sessions = new Map<number, Session>();
  readonly #processes = new Map<bigint, Process>();

  /** Grants or renews the session of the process that sent `request`. Returns false if that process must stand by. */
  admit(
    request: SessionRequest,
    connection: Pick<RpcCaller, 'gone'>,
    cursor: GroupCursor,
    now_ms: number,
    precedence: Precedence,
  ): boolean {
    const process = this.#recordConnection(request.process_id, connection);
    const session = this.#sessionOf(request);
    const { holder, crashes } = session;
    if (crashes.length > 0) {
      // Drop the crashes whose items have been acknowledged. Also drop a crash recorded for this process: it has sent a
      // Get, so it had only stalled.
      session.crashes = crashes.filter(
        ({ cursor_id, process_id }) => cursor_id > cursor.prev && process_id !== request.process_id,
      );
    }
    if (holder?.request.process_id !== request.process_id) {
      if (!mayTake(request, session, now_ms, precedence)) return false;
      // If this process was served by another master in the meantime, the holder known here is out of date, and its
      // absence is not a crash.
      const is_failover = session.in_doubt && request.session_state === SessionState.SERVING;
      if (holder !== null && isGone(holder, now_ms) && !is_failover) recordCrash(session, holder.request, cursor);
    }
    session.in_doubt = false;
    session.holder = { process, request, connection, seen_ms: now_ms };
    session.contested_ms = null;
    return true;
  }

  /** Whether no other process has taken the session since `request` was admitted. */
  holds(request: SessionRequest): boolean {
    const { holder } = this.#sessionOf(request);
    return holder === null || holder.request.process_id === request.process_id;
  }

  /** Ends a session on graceful shutdown, so that the next process starts at once and no crash is counted. */
  release(request: SessionRequest): void {
    if (this.holds(request)) this.#sessionOf(request).holder = null;
  }

  /**
   * Marks a session as `in_doubt`. Call it when this replica is not the queue's master, because the real master may
   * give the session to another process.
   */
  doubt(key: SessionKey): void {
    const session = this.#sessions.get(keyOf(key));
    if (session === undefined) return;
    session.in_doubt = true;
    session.contested_ms = null;
  }

  /** The crashes that concern unacknowledged items, oldest first. */
  crashesOf(key: SessionKey): readonly Crash[] {
    return this.#sessionOf(key).crashes;
  }

  #recordConnection(process_id: bigint, connection: Process['connection']): Process {
    let process = this.#processes.get(process_id);
    if (process === undefined) {
      for (const [id, other] of this.#processes) {
        if (other.connection.gone || this.#processes.size >= PROCESSES_MAX) this.#processes.delete(id);
      }
      process = { connection };
      this.#processes.set(process_id, process);
    }
    process.connection = connection;
    return process;
  }

  #sessionOf(key: SessionKey): Session {
    let session = this.#sessions.get(keyOf(key));
    if (session === undefined) {
      session = { holder: null, in_doubt: true, contested_ms: null, crashes: [] };
      this.#sessions.set(keyOf(key), session);
    }
    return session;
  }
}

function keyOf({ queue_id, consumer_group_id }: SessionKey): number {
  return queue_id * (CONSUMER_GROUP_MAX + 1) + consumer_group_id;
}

function isGone({ process, connection, seen_ms }: Holder, now_ms: number): boolean {
  // Queues share connections, and a live process closes one when it aborts the long poll of another queue.
  return (connection.gone && process.connection.gone) || now_ms - seen_ms >= SESSION_TIMEOUT_MS;
}

/** Whether a process other than the holder gets the session now. */
function mayTake(request: SessionRequest, session: Session, now_ms: number, precedence: Precedence): boolean {
  const { holder, in_doubt } = session;
  const state = request.session_state;
  if (holder !== null && state !== SessionState.LEAVING && preempts(request, holder.request, precedence)) return true;
  if (in_doubt) {
    const is_returning = state === SessionState.JOINING && precedence === 'after_substitute';
    if (state === SessionState.STANDBY || is_returning) return contestedMs(session, now_ms) >= FAILOVER_GRACE_MS;
    return state !== SessionState.JOINING || holder === null || isGone(holder, now_ms);
  }
  if (holder === null) return true;
  if (state === SessionState.LEAVING || !isGone(holder, now_ms)) return false;
  return contestedMs(session, now_ms) >= RECONNECT_GRACE_MS;
}

function contestedMs(session: Session, now_ms: number): number {
  session.contested_ms ??= now_ms;
  return now_ms - session.contested_ms;
}

/**
 * Whether a Get replaces the holder at once. That is the case if it has a newer fencing token, or if it takes over
 * from a silent owner. A substitute is not replaced like this, because it hands the queue over itself.
 */
function preempts(request: SessionRequest, holder: SessionRequest, precedence: Precedence): boolean {
  // `taken_over_by` is the sender's address if it serves the queue in place of the owner, and empty otherwise.
  return request.fence_token > holder.fence_token || (precedence === 'before_owner' && holder.taken_over_by === '');
}

function recordCrash(session: Session, { process_id, isolated_cursor_id }: SessionRequest, cursor: GroupCursor): void {
  if (cursor.next <= cursor.prev) return;
  const running = cursorFromWire(isolated_cursor_id);
  const isolated = running > cursor.prev && running <= cursor.next;
  const crash = { cursor_id: BigInt(isolated ? running : cursor.next), isolated, process_id };
  session.crashes = [...session.crashes, crash].slice(-CRASHES_MAX);
}
