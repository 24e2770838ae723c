/**
 * Get: acknowledges what the client handled, hands out the items that follow, and remembers where it stopped. A client may ask
 * to wait where nothing follows yet, and to be answered only once its acknowledgement is stored by a majority.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { PhxError } from '../../errors.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import { type GetRequest, type Init, type Session, SessionState } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { proposalRefusal } from '../../replica/leadership/mastership.js';
import type { RpcCaller } from '../../rpc/server/connection.js';
import type { StoreView } from '../config/store_view.js';
import type { Sessions } from '../coordination/sessions.js';
import type { Takeovers } from '../coordination/takeovers.js';
import { checkFence, passFence } from '../fences/check.js';
import { CONSUMER_GROUP_MAX, CURSOR_NONE, type CursorPair, cursorFromWire } from '../queue/cursors.js';
import { groupOfQueue } from '../queue/paxos_group.js';
import type { DeliveryMark } from '../reconciliation/consumer_ledger.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../rpc/admission.js';
import { encodeCursors } from '../state/command.js';
import type { QueueState, StoreStateMachine } from '../state/state_machine.js';
import type { WaitingGets } from './long_polls.js';
import { type Moment, momentOf, type ReadResult, readQueue } from './read_queue.js';
import type { ReplyRoom } from './reply_budget.js';
import { firstReadable } from './retained_range.js';

const MS_PER_S = 1_000;

/** The sender of a Get. Within a GetMany it is `gone` as soon as one Get is answered, while its `connection` stays open. */
export interface GetCaller extends RpcCaller {
  readonly connection?: RpcCaller;
}

/** What `getItems` needs. */
export interface GetDependencies {
  readonly view: StoreView;
  readonly log: ReplicatedLog;
  readonly machine: StoreStateMachine;
  readonly waiting_gets: WaitingGets;
  readonly takeovers: Pick<Takeovers, 'admit'>;
  readonly sessions: Sessions;
  readonly caller: GetCaller;
  readonly room: ReplyRoom;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** The clock that stamps Adds, in milliseconds since 1970. */
  readonly wall_ms: () => number;
  /** A consumer group's acknowledged cursor is ahead of the replicated one. */
  readonly onAcknowledged: (group: number, queue_id: number, consumer_group: number) => void;
  /** A consumer group's cursor was below what is retained: it goes on behind `to`. */
  readonly onJumped: (queue: QueueState, consumer_group: number, from: number, to: number) => void;
  /** These items are about to be handed out, in this very step, from behind where the Get started. */
  readonly onHandedOut: (queue: QueueState, consumer_group: number, start: CursorPair, read: ReadResult) => void;
  /** What was handed out up to the acknowledged cursor, to be stored with it. */
  readonly markOf: (queue: QueueState, consumer_group: number) => DeliveryMark;
  /** A value could not be read. */
  readonly onUnreadable: (queue: QueueState, error: PhxError) => void;
}

/** A Get that was done. */
export interface Got extends Pick<ReadResult, 'items' | 'item_bytes' | 'frames'> {
  readonly code: typeof RetCode.OK;
  readonly cursors: CursorPair;
  readonly skipped_items: number;
  /** How long it waited for items. */
  readonly waited_ms: number;
  /** Present if the Get had a process id. */
  readonly session?: Init<Session>;
}

/** The answer to a process that must stand by, because another process serves the queue. */
const STANDBY: Got = {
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
export type RefusedGet = Refusal & Partial<Pick<Got, 'waited_ms'>>;

/** Answers a Get. Cursors move only if it succeeds. */
export async function getItems(request: GetRequest, dependencies: GetDependencies): Promise<Got | RefusedGet> {
  const { view, log, machine, sessions, caller, now_ms } = dependencies;
  const refused = checkDestination(view, request);
  if (refused !== null) return refused;
  const elsewhere = checkLeadership(request, dependencies);
  if (elsewhere !== null) return elsewhere;
  if (request.consumer_group_id < 1 || request.consumer_group_id > CONSUMER_GROUP_MAX) {
    return refusal(RetCode.GET_ADJUST_CURSOR_ID_FAIL);
  }
  const getter = new Getter(request, dependencies);
  // One that moves no cursor needs no lock, and says nothing of who consumes the queue.
  if (request.random) return getter.run();
  const given_back = dependencies.takeovers.admit(request, view, now_ms());
  const fenced = given_back ?? (await passFence(request, log, machine, () => checkLeadership(request, dependencies)));
  if (fenced !== null) return fenced;
  if (!hasSession(request)) return getter.run();
  const cursor = machine.ensureQueue(request.queue_id).cursors.of(request.consumer_group_id);
  if (!sessions.admit(request, caller.connection ?? caller, cursor, now_ms())) return STANDBY;
  const got = await getter.run();
  // The session ends after the last acknowledgement, so that the next process does not get those items again.
  if (request.session_state === SessionState.LEAVING) sessions.release(request);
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

/** One Get that is in order. */
class Getter {
  readonly #request: GetRequest;
  readonly #dependencies: GetDependencies;
  readonly #group: number;
  /** Until when it may wait for items. */
  readonly #until_ms: number;
  #waited_ms = 0;
  #skipped_items = 0;

  constructor(request: GetRequest, dependencies: GetDependencies) {
    this.#request = request;
    this.#dependencies = dependencies;
    this.#group = groupOfQueue(request.queue_id, dependencies.log.groups);
    const { limit, wait_ms } = request;
    this.#until_ms = dependencies.now_ms() + (limit > 0 ? dependencies.waiting_gets.granted_ms(wait_ms) : 0);
  }

  async run(): Promise<Got | RefusedGet> {
    for (let start = this.#start(); ; ) {
      const read = await this.#read(start);
      if ('code' in read) return this.#refused(read);
      this.#skipped_items += read.skipped_items;
      const left_ms = this.#until_ms - this.#dependencies.now_ms();
      if (read.items > 0 || left_ms <= 0 || !this.#holdsSession() || !(await this.#waitForMore(read, left_ms))) {
        const lost = this.#lost();
        if (lost !== null) return this.#refused(lost);
        return this.#holdsSession() ? this.#got(read) : { ...STANDBY, waited_ms: this.#waited_ms };
      }
      start = read.end;
    }
  }

  #start(): CursorPair {
    const { random, consumer_group_id, prev_cursor_id, next_cursor_id } = this.#request;
    const queue = this.#queue();
    const asked = { prev: cursorFromWire(prev_cursor_id), next: cursorFromWire(next_cursor_id) };
    const { prev, next } = random
      ? queue.cursors.reconcileRandom(consumer_group_id, asked)
      : queue.cursors.reconcile(consumer_group_id, asked);
    const stood = Math.max(prev, next);
    const start = { prev, next: firstReadable(queue, stood) };
    if (start.next > stood) this.#dependencies.onJumped(queue, consumer_group_id, stood, start.next);
    return start;
  }

  /** Reads what follows `start`, and takes the acknowledgement: that must not wait for items to come. */
  async #read(start: CursorPair): Promise<ReadResult | Refusal> {
    const { random, consumer_group_id, durable, limit } = this.#request;
    const queue = this.#queue();
    const read = await this.#readOrNull(queue, start);
    if (read === null) return refusal(RetCode.GET_ITEM_BY_CURSOR_ID);
    // While values were read, or while this process stood still, another replica may have become master.
    const lost = this.#lost();
    if (lost !== null || random || !this.#holdsSession()) return lost ?? read;
    // Who asks for nothing and is not where the group stands served the queue before: that must not send back who serves it now.
    if (limit <= 0 && read.end.next !== queue.cursors.of(consumer_group_id).next) return read;
    const is_ahead = queue.cursors.commit(consumer_group_id, read.end);
    if (is_ahead === null) return read;
    this.#dependencies.onHandedOut(queue, consumer_group_id, start, read);
    if (!is_ahead) return read;
    this.#dependencies.onAcknowledged(this.#group, queue.queue_id, consumer_group_id);
    return (durable ? await this.#replicate(queue) : null) ?? read;
  }

  async #readOrNull(queue: QueueState, start: CursorPair): Promise<ReadResult | null> {
    const { view, log, room, now_ms, onUnreadable } = this.#dependencies;
    const { consumer_group_id, limit, delay_ms, process_id } = this.#request;
    const deadline_ms = now_ms() + view.get_loop_max_time_ms;
    try {
      return await room.take((bytes_max) =>
        readQueue(queue.index, {
          start,
          items_max: limit,
          bytes_max,
          youngest: this.#youngest(),
          by_append_time: delay_ms > 0n,
          wants_append_time: process_id !== 0n,
          wants: (item) => item.isFor(consumer_group_id) && !view.skips(item, queue.queue_id, consumer_group_id),
          value: (instance) => log.value(queue.group, instance),
          expired: () => now_ms() > deadline_ms,
          is_followed: true,
        }),
      );
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      onUnreadable(queue, error);
      return null;
    }
  }

  /** Stores the acknowledgement on a majority now; a refusal if that fails. */
  async #replicate(queue: QueueState): Promise<Refusal | null> {
    const { consumer_group_id: consumer_group } = this.#request;
    const { queue_id } = queue;
    const { prev } = queue.cursors.of(consumer_group);
    const mark = this.#dependencies.markOf(queue, consumer_group);
    try {
      await this.#dependencies.log.propose(this.#group, encodeCursors([{ queue_id, consumer_group, prev, mark }]));
      return null;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      return proposalRefusal(error, () => this.#lost());
    }
  }

  /** Waits until it is worth to look again; false if it is not any more. */
  async #waitForMore({ end, ended_by }: ReadResult, left_ms: number): Promise<boolean> {
    const { waiting_gets, caller, room, now_ms } = this.#dependencies;
    // Others may be waiting for this answer: those whose Gets came with this one.
    if (room.full || caller.gone) return false;
    const { queue_id } = this.#request;
    const came_meanwhile = ended_by === 'end_of_queue' && this.#queue().index.countAfter(end.next) > 0;
    if (ended_by === 'limit' || came_meanwhile) {
      await nextTurn();
      return true;
    }
    const wait_ms = ended_by === 'end_of_queue' ? left_ms : Math.min(left_ms, this.#untilDue_ms(ended_by));
    const began_ms = now_ms();
    const woken = await waiting_gets.wait({ queue_id, group: this.#group, wait_ms, caller });
    this.#waited_ms += now_ms() - began_ms;
    return woken !== 'ended' && this.#isWhereItStood(end);
  }

  /** Whether no other Get of the group moved its cursors: to go on would hand out what that one got. */
  #isWhereItStood(end: CursorPair): boolean {
    const { random, consumer_group_id } = this.#request;
    return random || end.next === CURSOR_NONE || this.#queue().cursors.of(consumer_group_id).next === end.next;
  }

  /** The youngest item that is asked for: later by as much as the Get waited for items, and by nothing else that took time. */
  #youngest(): Moment | null {
    const { delay_ms } = this.#request;
    if (delay_ms > 0n) return momentOf(Math.max(0, this.#dependencies.wall_ms() - Number(delay_ms)));
    const seconds = Number(this.#request.atime);
    if (seconds === 0) return null;
    const total_ms = this.#request.atime_ms + Math.floor(this.#waited_ms);
    return { seconds: seconds + Math.floor(total_ms / MS_PER_S), milliseconds: total_ms % MS_PER_S };
  }

  #untilDue_ms(moment: Moment): number {
    const youngest = this.#youngest();
    if (youngest === null) return 0;
    return (moment.seconds - youngest.seconds) * MS_PER_S + moment.milliseconds - youngest.milliseconds;
  }

  /** A queue may get another state while a Get waits. */
  #queue(): QueueState {
    return this.#dependencies.machine.ensureQueue(this.#request.queue_id);
  }

  /** Another replica leads, another consumer has the lock, or the queue's own consumer is there again. */
  #lost(): Refusal | null {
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

  #got({ items, item_bytes, frames, end, last_appended_ms }: ReadResult): Got {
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
    return { session: { lag_ms, crashes: sessions.crashesOf(this.#request) }, ...got };
  }
}
