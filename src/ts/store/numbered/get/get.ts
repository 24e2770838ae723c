/**
 * The read path. A Get acknowledges the items up to its `prev` cursor, delivers the items after its `next` cursor, and
 * records both cursors. A client can also ask to long-poll an empty queue (`wait_ms`), and to get the reply only after
 * a majority has stored the acknowledgement (`durable`). A `random` Get reads without moving any cursor.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { hasFeature } from '../../../common/queue_api/feature_levels.js';
import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { ItemOutcome } from '../../../protocol/messages.js';
import { type GetRequest, type Init, type Session, SessionState } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { proposalRefusal } from '../../../replica/leadership/mastership.js';
import type { RpcCaller } from '../../../rpc/server/connection.js';
import type { StoreView } from '../../host/config/store_view.js';
import { encodeCursors } from '../../host/state/command.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../../shared/admission.js';
import { CURSOR_NONE, cursorFromWire } from '../../shared/cursor.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import type { Sessions } from '../coordination/sessions.js';
import type { Takeovers } from '../coordination/takeovers.js';
import { checkFence, passFence } from '../fences/check.js';
import { encodeProgress } from '../progress/command.js';
import { PROGRESS_FEATURE } from '../progress/feature.js';
import { CONSUMER_GROUP_MAX, type CursorPair } from '../queue/cursors.js';
import type { QueueState } from '../queue/queue_state.js';
import { mergeProgress, progressBetween } from '../queue/saved_progress.js';
import type { DeliveryMark } from '../reconciliation/consumer_ledger.js';
import type { LongPolls } from './long_polls.js';
import { type ReadResult, readQueue, type Timestamp, toTimestamp } from './read_queue.js';
import { type ReplyBudget, singleBudget } from './reply_budget.js';
import { digestThrough, isResumable, readFormerDeliveries } from './resume.js';
import { firstReadable } from './retained_range.js';

const MS_PER_S = 1_000;
const BEFORE_ALL_ITEMS: Timestamp = { seconds: -1, milliseconds: 0 };

/**
 * The sender of a Get. Within a GetMany, `gone` becomes true as soon as one of the Gets is answered, which ends the
 * long polls of the others. `connection` is then the real client connection, which stays open.
 */
export interface GetCaller extends RpcCaller {
  readonly connection?: RpcCaller;
}

/** Dependencies of {@link getItems}. */
export interface GetDependencies {
  readonly view: StoreView;
  readonly log: ReplicatedLog;
  readonly machine: StoreStateMachine;
  readonly long_polls: LongPolls;
  readonly takeovers: Pick<Takeovers, 'admit' | 'precedenceOf' | 'release'>;
  readonly sessions: Sessions;
  readonly caller: GetCaller;
  readonly budget: ReplyBudget;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** The clock that stamps Adds, in milliseconds since 1970. */
  readonly wall_ms: () => number;
  /** Called when a consumer group's acknowledged cursor is ahead of its replicated cursor. */
  readonly onAcknowledged: (group: number, queue_id: number, consumer_group: number) => void;
  /** Called when the items after a consumer group's cursor `from` were deleted, so that it resumes after `to`. */
  readonly onJumped: (queue: QueueState, consumer_group: number, from: number, to: number) => void;
  /** Called synchronously after the cursors have moved, with the items after `start` that will be delivered. */
  readonly onDelivered: (queue: QueueState, consumer_group: number, start: CursorPair, read: ReadResult) => void;
  /**
   * Returns the digest of the items delivered up to the acknowledged cursor. It is replicated together with that
   * cursor, so that reconciliation can compare it with the digest of the appended items.
   */
  readonly markOf: (queue: QueueState, consumer_group: number) => DeliveryMark;
  /** Called when a value cannot be read from the log. */
  readonly onUnreadable: (queue: QueueState, error: PhxError) => void;
}

/** The result of a successful Get. */
export interface GetResult extends Pick<ReadResult, 'items' | 'item_bytes' | 'frames'> {
  readonly code: typeof RetCode.OK;
  readonly cursors: CursorPair;
  readonly skipped_items: number;
  /** Time spent long-polling. */
  readonly waited_ms: number;
  /** Present if the Get had a process id. */
  readonly session?: Init<Session>;
}

/** The answer to a process that must stand by, because another process serves the queue. */
const STANDBY: GetResult = {
  code: RetCode.OK,
  items: 0,
  item_bytes: 0,
  frames: [],
  cursors: { prev: CURSOR_NONE, next: CURSOR_NONE },
  skipped_items: 0,
  waited_ms: 0,
  session: { standby: true },
};

/** A Get that was refused, perhaps after it had waited for items. */
export type RefusedGet = Refusal & Partial<Pick<GetResult, 'waited_ms'>>;

/** Answers a Get. Cursors move only if it succeeds. */
export async function getItems(request: GetRequest, dependencies: GetDependencies): Promise<GetResult | RefusedGet> {
  const { view, log, machine, sessions, takeovers, caller, now_ms } = dependencies;
  const refused = checkDestination(view, request);
  if (refused !== null) return refused;
  const elsewhere = checkLeadership(request, dependencies);
  if (elsewhere !== null) return elsewhere;
  if (request.consumer_group_id < 1 || request.consumer_group_id > CONSUMER_GROUP_MAX) {
    return refusal(RetCode.GET_ADJUST_CURSOR_ID_FAIL);
  }
  const operation = new GetOperation(request, dependencies);
  // A random Get moves no cursor, so it needs no lock and does not show that the queue's consumer is alive
  // (../coordination/takeovers.ts).
  if (request.random) return operation.run();
  const displaced = takeovers.admit(request, view, now_ms());
  const fenced = displaced ?? (await passFence(request, log, machine, () => checkLeadership(request, dependencies)));
  if (fenced !== null) return fenced;
  if (!hasSession(request)) return operation.run();
  const cursor = machine.ensureQueue(request.queue_id).cursors.of(request.consumer_group_id);
  const now = now_ms();
  const precedence = takeovers.precedenceOf(request, view, now);
  if (!sessions.admit(request, caller.connection ?? caller, cursor, now, precedence)) return STANDBY;
  const got = await operation.run();
  // A process that shuts down gives up its session (its exclusive right to read the queue) only after this Get has
  // recorded its last acknowledgement. Otherwise the next process would get those items again.
  if (request.session_state === SessionState.LEAVING && got.code === RetCode.OK && sessions.holds(request)) {
    sessions.release(request);
    takeovers.release(request, now_ms());
  }
  return got;
}

function hasSession({ process_id, random }: GetRequest): boolean {
  return process_id !== 0n && !random;
}

/** Returns a refusal unless this replica is the master of the request's queue. */
function checkLeadership(request: GetRequest, { view, log, sessions }: GetDependencies): Refusal | null {
  const elsewhere = checkMaster(view, log, groupOfQueue(request.queue_id, log.groups));
  if (elsewhere !== null) sessions.doubt(request);
  return elsewhere;
}

/** Runs one validated Get: reads, long-polls if there are no items, and reads again. */
class GetOperation {
  readonly #request: GetRequest;
  readonly #dependencies: GetDependencies;
  readonly #group: number;
  /** The end of the long poll, on the monotonic clock. */
  readonly #until_ms: number;
  #waited_ms = 0;
  #skipped_items = 0;
  #diverged = false;
  #log_position = 0;

  constructor(request: GetRequest, dependencies: GetDependencies) {
    this.#request = request;
    this.#dependencies = dependencies;
    this.#group = groupOfQueue(request.queue_id, dependencies.log.groups);
    const { limit, wait_ms } = request;
    this.#until_ms = dependencies.now_ms() + (limit > 0 ? dependencies.long_polls.granted_ms(wait_ms) : 0);
  }

  async run(): Promise<GetResult | RefusedGet> {
    if (this.#mayResume()) await this.#resume();
    for (let start = this.#start(); ; ) {
      const read = await this.#read(start);
      if ('code' in read) return this.#refused(read);
      this.#skipped_items += read.skipped_items;
      const left_ms = this.#until_ms - this.#dependencies.now_ms();
      if (read.items > 0 || left_ms <= 0 || !this.#holdsSession() || !(await this.#waitForMore(read, left_ms))) {
        const lost = this.#checkAuthority();
        if (lost !== null) return this.#refused(lost);
        return this.#holdsSession() ? this.#result(start, read) : { ...STANDBY, waited_ms: this.#waited_ms };
      }
      start = read.end;
    }
  }

  #asked(): CursorPair {
    const { prev_cursor_id, next_cursor_id } = this.#request;
    return { prev: cursorFromWire(prev_cursor_id), next: cursorFromWire(next_cursor_id) };
  }

  /** Cursors from before a rollback may equal the stored ones, if the reply that rewound the consumer was lost. */
  #namesOtherItems(): boolean {
    const { next_digest } = this.#request;
    const digest = next_digest === 0n ? 0n : digestThrough(this.#queue(), this.#asked().next);
    return digest !== 0n && digest !== next_digest;
  }

  /** Cursors from before a replay may equal the stored ones too, but the work that they stand for must be repeated. */
  #predatesReplay(): boolean {
    const { consumer_group_id, log_position } = this.#request;
    return log_position !== 0n && this.#queue().cursors.wasReplayedAfter(consumer_group_id, Number(log_position));
  }

  #term(): number {
    return this.#dependencies.log.term?.(this.#group) ?? 0;
  }

  #mayResume(): boolean {
    const { random, consumer_group_id } = this.#request;
    const queue = this.#queue();
    if (random || queue.cursors.wasServedIn(consumer_group_id, this.#term()) || this.#predatesReplay()) return false;
    const { replays } = this.#dependencies.machine.features(this.#group);
    return isResumable(queue, replays, consumer_group_id, this.#asked(), this.#request.next_digest);
  }

  /** Records the items through the request's `next` cursor as delivered. It acknowledges none of them. */
  async #resume(): Promise<void> {
    const { consumer_group_id } = this.#request;
    const queue = this.#queue();
    const { cursors, index } = queue;
    const { prev } = cursors.of(consumer_group_id);
    const { next } = this.#asked();
    const deliveries = await readFormerDeliveries(queue, { prev, next }, (start) =>
      this.#readOrNull(queue, start, index.countAfter(start.next) - index.countAfter(next)),
    );
    // A checkpoint, a replay or another consumer may have come during the read.
    const is_unchanged = queue === this.#queue() && cursors.of(consumer_group_id).prev === prev && this.#mayResume();
    if (deliveries === null || !is_unchanged || this.#checkAuthority() !== null || !this.#holdsSession()) return;
    cursors.commit(consumer_group_id, { prev, next }, this.#term());
    for (const { start, read } of deliveries) this.#dependencies.onDelivered(queue, consumer_group_id, start, read);
  }

  #start(): CursorPair {
    const { random, consumer_group_id } = this.#request;
    const queue = this.#queue();
    this.#log_position = this.#dependencies.machine.group(this.#group).log_position;
    this.#diverged = this.#namesOtherItems() || this.#predatesReplay();
    const asked = this.#diverged ? { prev: CURSOR_NONE, next: CURSOR_NONE } : this.#asked();
    const { prev, next } = random
      ? queue.cursors.reconcileRandom(consumer_group_id, asked)
      : queue.cursors.reconcile(consumer_group_id, asked);
    const current = Math.max(prev, next);
    const start = { prev, next: firstReadable(queue, current) };
    if (start.next > current) this.#dependencies.onJumped(queue, consumer_group_id, current, start.next);
    return start;
  }

  /** Reads the items after `start` and commits the cursors, so that a long poll does not delay the acknowledgement. */
  async #read(start: CursorPair): Promise<ReadResult | Refusal> {
    const { random, consumer_group_id, durable, limit } = this.#request;
    const queue = this.#queue();
    const read = await this.#readOrNull(queue, start);
    if (read === null) return refusal(RetCode.GET_ITEM_BY_CURSOR_ID);
    // Another replica may have become master while values were read or while this process was stalled.
    const lost = this.#checkAuthority();
    if (lost !== null || random || !this.#holdsSession()) return lost ?? read;
    // A Get with limit 0 and a different `next` cursor is a late acknowledgement from the queue's previous consumer.
    // Storing its cursors would make the current consumer receive items again.
    if (limit <= 0 && read.end.next !== queue.cursors.of(consumer_group_id).next) return read;
    const is_ahead = queue.cursors.commit(consumer_group_id, read.end, this.#term());
    if (is_ahead === null) return read;
    const finished = this.#changedProgress(start, read);
    const saving = finished && this.#saveProgress(queue, finished);
    this.#dependencies.onDelivered(queue, consumer_group_id, start, read);
    if (is_ahead) this.#dependencies.onAcknowledged(this.#group, queue.queue_id, consumer_group_id);
    const acknowledging = is_ahead && durable ? this.#replicate(queue) : undefined;
    if (saving === undefined && acknowledging === undefined) return read;
    const [refused] = await Promise.all([acknowledging, saving]);
    return refused ?? read;
  }

  /** The items that earlier consumers have finished, but could not acknowledge. */
  #finishedItems(): readonly ItemOutcome[] {
    const { queue_id, consumer_group_id } = this.#request;
    const saved = this.#queue().cursors.progress.of(consumer_group_id, this.#term());
    return saved ?? this.#dependencies.machine.features(this.#group).progress.of(queue_id, consumer_group_id);
  }

  /** Returns the finished items after this Get, or undefined if they stay as they are. */
  #changedProgress(start: CursorPair, read: ReadResult): readonly ItemOutcome[] | undefined {
    const { accepts_progress, progress, next_cursor_id } = this.#request;
    // This consumer repeats finished items. The later items of their keys must then run again too, to keep the order.
    if (!accepts_progress && read.items > 0) return this.#finishedItems().length > 0 ? [] : undefined;
    // Like an acknowledgement, progress counts only if the Get was not rewound.
    if (progress === undefined || start.next !== Number(next_cursor_id) || this.#predatesReplay()) return undefined;
    const earlier = this.#finishedItems();
    return earlier.length + progress.finished.length > 0 ? mergeProgress(earlier, start.next, progress) : undefined;
  }

  /** Saves and replicates the finished items. The Get succeeds without the replication, whose loss only repeats items. */
  async #saveProgress({ queue_id, cursors }: QueueState, finished: readonly ItemOutcome[]): Promise<void> {
    const { consumer_group_id: consumer_group } = this.#request;
    const { log } = this.#dependencies;
    cursors.progress.set(consumer_group, this.#term(), finished);
    // Behind a replay in the log, the command would keep these items from being delivered again.
    if (cursors.is_replaying || !hasFeature(log.featureLevel(this.#group), 'replicated_progress')) return;
    try {
      await log.propose(this.#group, encodeProgress({ queue_id, consumer_group, finished }), PROGRESS_FEATURE.level);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
    }
  }

  /** Reads items for the reply, or else up to `former_items` that a former master has delivered or skipped. */
  async #readOrNull(queue: QueueState, start: CursorPair, former_items?: number): Promise<ReadResult | null> {
    const { view, log, now_ms, onUnreadable } = this.#dependencies;
    const is_reply = former_items === undefined;
    const budget = is_reply ? this.#dependencies.budget : singleBudget(view.items_byte_size_limit);
    const { consumer_group_id, limit, delay_ms, process_id } = this.#request;
    const deadline_ms = now_ms() + view.get_loop_max_time_ms;
    try {
      return await budget.take((bytes_max) =>
        readQueue(queue.index, {
          start,
          items_max: former_items ?? limit,
          scanned_max: former_items,
          bytes_max,
          cutoff: is_reply ? this.#cutoff() : null,
          by_append_time: delay_ms > 0n || this.#isBlockedByRestoreHold(),
          wants_append_time: process_id !== 0n,
          wants: (item) => item.isFor(consumer_group_id) && !view.skips(item, queue.queue_id, consumer_group_id),
          value: (instance) => log.value(queue.group, instance),
          expired: () => now_ms() > deadline_ms,
          is_reconciled: true,
        }),
      );
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      onUnreadable(queue, error);
      return null;
    }
  }

  /** Replicates the acknowledgement immediately. Returns a refusal if that fails. */
  async #replicate(queue: QueueState): Promise<Refusal | null> {
    if (queue.cursors.is_replaying) return refusal(RetCode.PROPOSE_FAST_REJECT);
    const { consumer_group_id: consumer_group } = this.#request;
    const { queue_id } = queue;
    const { prev } = queue.cursors.of(consumer_group);
    const mark = this.#dependencies.markOf(queue, consumer_group);
    try {
      await this.#dependencies.log.propose(this.#group, encodeCursors([{ queue_id, consumer_group, prev, mark }]));
      return null;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      return proposalRefusal(error, () => this.#checkAuthority());
    }
  }

  /** Waits until another read may find items. Returns false if the Get should be answered instead. */
  async #waitForMore({ end, ended_by }: ReadResult, left_ms: number): Promise<boolean> {
    const { long_polls, caller, budget, now_ms } = this.#dependencies;
    // Do not delay the reply to the other Gets of the same GetMany.
    if (budget.full || caller.gone) return false;
    const { queue_id } = this.#request;
    const has_new_items = ended_by === 'end_of_queue' && this.#queue().index.countAfter(end.next) > 0;
    if (ended_by === 'limit' || has_new_items) {
      await nextTurn();
      return true;
    }
    const wait_ms = ended_by === 'end_of_queue' ? left_ms : Math.min(left_ms, this.#untilDue_ms(ended_by));
    const began_ms = now_ms();
    const reason = await long_polls.wait({ queue_id, group: this.#group, wait_ms, caller });
    this.#waited_ms += now_ms() - began_ms;
    return reason !== 'ended' && this.#isCursorUnchanged(end);
  }

  /** False if another Get of the consumer group moved the cursor. Reading on would deliver that Get's items again. */
  #isCursorUnchanged(end: CursorPair): boolean {
    const { random, consumer_group_id } = this.#request;
    return random || end.next === CURSOR_NONE || this.#queue().cursors.of(consumer_group_id).next === end.next;
  }

  /**
   * The time of the newest item that may be delivered, or null for no limit. A client gives this limit as `delay_ms` or
   * as an absolute `atime`. The time spent long-polling is added to `atime`, so that items become due during the wait.
   */
  #cutoff(): Timestamp | null {
    if (this.#isBlockedByRestoreHold()) return BEFORE_ALL_ITEMS;
    const { delay_ms } = this.#request;
    if (delay_ms > 0n) return toTimestamp(Math.max(0, this.#dependencies.wall_ms() - Number(delay_ms)));
    const seconds = Number(this.#request.atime);
    if (seconds === 0) return null;
    const total_ms = this.#request.atime_ms + Math.floor(this.#waited_ms);
    return { seconds: seconds + Math.floor(total_ms / MS_PER_S), milliseconds: total_ms % MS_PER_S };
  }

  /** A restore hold lets only random Gets read, with which operators inspect a queue. */
  #isBlockedByRestoreHold(): boolean {
    return !this.#request.random && this.#dependencies.machine.features(this.#group).last_restore.hold !== null;
  }

  #untilDue_ms(item_time: Timestamp): number {
    const cutoff = this.#cutoff();
    if (cutoff === null) return 0;
    return (item_time.seconds - cutoff.seconds) * MS_PER_S + item_time.milliseconds - cutoff.milliseconds;
  }

  /** Looks the queue up each time, because installing a checkpoint replaces its state while a Get waits. */
  #queue(): QueueState {
    return this.#dependencies.machine.ensureQueue(this.#request.queue_id);
  }

  /**
   * Returns a refusal if another replica leads, if another consumer holds the queue's lock, or if the sender is a
   * substitute that may no longer serve the queue.
   */
  #checkAuthority(): Refusal | null {
    const { view, log, machine, takeovers, now_ms } = this.#dependencies;
    const elsewhere = checkLeadership(this.#request, this.#dependencies);
    if (elsewhere !== null || this.#request.random) return elsewhere;
    const fenced = checkFence(this.#request, machine, log.groups);
    const now = now_ms();
    return fenced ?? takeovers.admit(this.#request, view, now, Math.max(now, this.#until_ms));
  }

  #holdsSession(): boolean {
    return !hasSession(this.#request) || this.#dependencies.sessions.holds(this.#request);
  }

  #refused(refused: Refusal): RefusedGet {
    return { ...refused, waited_ms: this.#waited_ms };
  }

  #result(start: CursorPair, { items, item_bytes, frames, end, last_appended_ms }: ReadResult): GetResult {
    const got = {
      code: RetCode.OK,
      items,
      item_bytes,
      frames,
      cursors: end,
      skipped_items: this.#skipped_items,
      waited_ms: this.#waited_ms,
    };
    if (!hasSession(this.#request)) return got;
    const { sessions, wall_ms } = this.#dependencies;
    const lag_ms = last_appended_ms === null ? 0n : BigInt(Math.max(0, wall_ms() - last_appended_ms));
    const next_digest = digestThrough(this.#queue(), end.next);
    const progress = progressBetween(this.#finishedItems(), start.next, end.next);
    const crashes = sessions.crashesOf(this.#request);
    const log_position = BigInt(this.#log_position);
    return { session: { lag_ms, next_digest, log_position, diverged: this.#diverged, crashes, progress }, ...got };
  }
}
