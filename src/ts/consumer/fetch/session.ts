/**
 * The consumer's side of a session with the master of a queue (docs/from-files/wire-protocol.md). The master grants the
 * session to one process per consumer group, which serves the queue while any other process stands by. When it grants a
 * session, the master also sends the crash history: which items were in flight when earlier processes died.
 */

import { type Crash, type GetRequest, type GetResponse, SessionState } from '../../protocol/messages.js';
import { RetCode, retCodeName, TransportResult } from '../../protocol/ret_code.js';
import type { GetOutcome } from '../../store_client/store_client.js';
import { Isolation } from '../dispatch/isolation.js';

/** A queue counts as unserved when no Get has succeeded for this long. A healthy Get waits for up to 3 s. */
export const UNSERVED_MS = 6_000;
/** Maximum number of crashes in a `CrashBackup`. The oldest one is dropped first. */
const SAVED_CRASHES_MAX = 32;

/**
 * A copy of a queue's crash history that outlives this process, because a new master of the store starts with an empty
 * history.
 */
export interface CrashBackup {
  /** Returns the history that the previous process saved. Later calls return an empty one. */
  take(): readonly Crash[];
  /** Saves the history as it would be if this process died now. */
  save(crashes: readonly Crash[]): void;
}

/** Tracks whether this process serves a queue or stands by, whether the store answers, and which item runs alone. */
export class QueueSession {
  /** Runs items alone that are suspected of having crashed an earlier process. */
  readonly isolation = new Isolation((cursor_id) => this.#announce(cursor_id));
  /** Called when a suspect item must be announced to the store with a Get (see dispatch/isolation.ts). */
  onAnnounce: (() => void) | null = null;
  readonly #process_id: bigint;
  readonly #now_ms: () => number;
  /** Set only in a worker process, whose parent process keeps the backup. */
  backup: CrashBackup | undefined;
  /** The crashes before this session, and the last cursor of its first fetch. */
  #history: { readonly crashes: readonly Crash[]; readonly fetched: bigint } | null = null;
  #state: number = SessionState.JOINING;
  #standby_since_ms = 0;
  #isolated_cursor_id = 0n;
  /** Announcements that wait for a Get, and those that the Get in flight carries. */
  #unsent: ((delivered: boolean) => void)[] = [];
  #sent: ((delivered: boolean) => void)[] = [];
  #closed = false;
  /** When the first Get after the last successful one was sent. */
  #unanswered_since_ms: number | null = null;
  #last_ret: number = RetCode.OK;
  #was_answered = false;

  constructor(process_id: bigint, now_ms: () => number = () => performance.now()) {
    this.#process_id = process_id;
    this.#now_ms = now_ms;
  }

  /** Whether the store has granted the session. Stores without sessions never do. */
  get serving(): boolean {
    return this.#state === SessionState.SERVING;
  }

  /** Whether another process serves the queue. */
  get standby(): boolean {
    return this.#state === SessionState.STANDBY;
  }

  /** How long this process has been the standby. */
  get standby_ms(): number {
    return this.standby ? this.#now_ms() - this.#standby_since_ms : 0;
  }

  /**
   * Whether the store may count this process as the session's holder. That includes an unanswered Get, with which the
   * store may have granted the session.
   */
  get may_hold_session(): boolean {
    return (
      this.serving || (this.#unanswered_since_ms !== null && this.#last_ret === RetCode.OK && !this.#is_unsupported)
    );
  }

  /** Whether a suspect's handler waits for the next Get to announce it. */
  get has_announcement(): boolean {
    return this.#unsent.length > 0;
  }

  /** Why the store does not serve the queue, or null if it does or has failed only briefly. */
  get error(): string | null {
    if (this.#unanswered_since_ms === null) return null;
    const never_worked = !this.#was_answered && this.#last_ret !== RetCode.OK;
    return never_worked || this.#now_ms() - this.#unanswered_since_ms >= UNSERVED_MS ? explain(this.#last_ret) : null;
  }

  get #is_unsupported(): boolean {
    return this.#was_answered && this.#state === SessionState.JOINING;
  }

  /** Returns the session fields of a Get that is about to be sent. */
  beginGet(): Pick<GetRequest, 'process_id' | 'session_state' | 'isolated_cursor_id'> {
    this.#unanswered_since_ms ??= this.#now_ms();
    if (this.#unsent.length > 0) this.#sent.push(...this.#unsent.splice(0));
    return { process_id: this.#process_id, session_state: this.#state, isolated_cursor_id: this.#isolated_cursor_id };
  }

  /** Records the outcome of the Get that `beginGet` began. `aborted` means that this process aborted the Get. */
  endGet({ ret, response }: GetOutcome, aborted: boolean): void {
    if (response !== undefined) {
      const { session } = response;
      if (session?.standby === true && !this.standby) this.#standby_since_ms = this.#now_ms();
      if (session?.standby === false && !this.serving) this.#begin(session.crashes, response);
      if (session === undefined) this.#state = SessionState.JOINING;
      else this.#state = session.standby ? SessionState.STANDBY : SessionState.SERVING;
      this.#unanswered_since_ms = null;
      this.#was_answered = true;
    }
    if (response !== undefined || !aborted) this.#last_ret = ret;
    if (this.#sent.length === 0) return;
    for (const resolve of this.#sent.splice(0)) resolve(response !== undefined && !this.standby);
  }

  /** Fails all pending and future announcements, because no further Get will carry them. */
  close(): void {
    this.#closed = true;
    for (const resolve of [...this.#sent.splice(0), ...this.#unsent.splice(0)]) resolve(false);
  }

  #begin(reported: readonly Crash[], { items }: GetResponse): void {
    const first = items[0]?.cursor_id;
    const saved = (this.backup?.take() ?? []).filter(({ cursor_id }) => first !== undefined && cursor_id >= first);
    // A new master reports only the crashes since it took over, so use the backup if it is longer.
    const crashes = saved.length > reported.length ? saved : reported;
    this.isolation.begin(crashes);
    this.#history = crashes.length === 0 ? null : { crashes, fetched: items.at(-1)?.cursor_id ?? 0n };
    this.#saveHistory();
  }

  #saveHistory(): void {
    if (this.#history === null) return;
    const { crashes, fetched } = this.#history;
    const isolated = this.#isolated_cursor_id !== 0n;
    const own = { cursor_id: isolated ? this.#isolated_cursor_id : fetched, isolated };
    this.backup?.save([...crashes, own].slice(-SAVED_CRASHES_MAX));
  }

  #announce(cursor_id: bigint): Promise<boolean> {
    this.#isolated_cursor_id = cursor_id;
    this.#saveHistory();
    if (this.#closed) return Promise.resolve(false);
    return new Promise((resolve) => {
      this.#unsent.push(resolve);
      this.onAnnounce?.();
    });
  }
}

function explain(ret: number): string {
  if (ret === RetCode.OK || ret === TransportResult.SOCKET_TIMEOUT) return 'its store does not answer';
  if (ret === TransportResult.BROKEN) return 'its store cannot be reached';
  const refusal = `its store answers ${ret} (${retCodeName(ret)})`;
  if (ret !== RetCode.ACQUIRE_LOCK_FAIL) return refusal;
  return `${refusal}; if the queue is no longer locked or the lock servers are new, run store_tool_main reset-fences`;
}
