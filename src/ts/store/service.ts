/** The methods of the store's RPC service: bodies in, replies out, and what is counted and logged on the way. */

import { performance } from 'node:perf_hooks';
import type { Logger } from '../common/logger.js';
import { ThrottledLogger } from '../common/throttled_logger.js';
import { PhxError } from '../errors.js';
import type { ReplicatedLog } from '../paxos/replicated_log.js';
import { scanAddRequest } from '../protocol/add_request.js';
import { decode, encode, type GetRequest, type HandledReport } from '../protocol/messages.js';
import { RetCode, retCodeName, TransportResult } from '../protocol/ret_code.js';
import type { RpcCaller } from '../rpc/server/connection.js';
import type { RpcAnswer } from '../rpc/server/server.js';
import { addItems } from './add/add.js';
import type { AddChecker } from './add/add_check.js';
import { addMany } from './add/add_many.js';
import type { ProposeGate } from './add/propose_gate.js';
import type { StoreView } from './config/store_view.js';
import { TokenBuckets, takeTokens } from './coordination/rate_tokens.js';
import { Sessions } from './coordination/sessions.js';
import { Takeovers } from './coordination/takeovers.js';
import { DeadLetterService } from './dead_letters/service.js';
import { type DelayDependencies, delayItems, delayReply } from './delayed/service.js';
import { store_events } from './events.js';
import { answerReset } from './fences/service.js';
import { getItems } from './get/get.js';
import { getMany } from './get/get_many.js';
import type { WaitingGets } from './get/long_polls.js';
import { peekItems } from './get/peek.js';
import { ownRoom, type ReplyRoom } from './get/reply_budget.js';
import { getStale } from './get/stale_get.js';
import type { StoreMetrics } from './metrics.js';
import { cursorFromWire } from './queue/cursors.js';
import type { HandledCounts } from './reconciliation/consumer_ledger.js';
import type { Reconciler } from './reconciliation/reconciler.js';
import { reconciliationReport } from './reconciliation/report.js';
import type { Replayer } from './replay/replayer.js';
import { answerReplay } from './replay/service.js';
import { type Destination, type Refusal, refusal } from './rpc/admission.js';
import { addReply, getReply, refusalReply } from './rpc/reply.js';
import type { QueueState, StoreStateMachine } from './state/state_machine.js';

/** The cause and the remedy of the refusals that an operator can do something about. */
const REFUSAL_CAUSES: ReadonlyMap<RetCode, string> = new Map([
  [
    RetCode.RANGE_TOPIC,
    'the request or the meta of an item names another topic: compare the configuration of client and store',
  ],
  [RetCode.RANGE_STORE, 'this replica belongs to another store: compare the configuration of client and store'],
  [RetCode.RANGE_PUB, 'no pub uses this queue: compare the configuration of client and store'],
  [
    RetCode.RANGE_CONSUMER_GROUP,
    'an item is addressed to no consumer group of this queue: set its consumer_group_ids, to all ones for every group',
  ],
  [RetCode.SIZE_TOO_LARGE, 'the request exceeds items_byte_size_limit or has too many items: send less at once'],
  [
    RetCode.PROPOSE_FAST_REJECT,
    'the store is overloaded, or its disks or store_delayed_bytes are full: check its metrics',
  ],
]);

/** A consumer group's acknowledged cursor is ahead of the replicated one. */
export type OnAcknowledged = (group: number, queue_id: number, consumer_group: number) => void;

/** What a `StoreService` is made of. */
export interface StoreServiceOptions {
  readonly view: StoreView;
  readonly metrics: Pick<StoreMetrics, 'answered' | 'added' | 'got' | 'jumped'>;
  readonly logger: Logger;
}

/** What requests are served with. */
export interface Replication {
  readonly log: ReplicatedLog;
  readonly machine: StoreStateMachine;
  readonly waiting_gets: WaitingGets;
  readonly onAcknowledged: OnAcknowledged;
  readonly checkAdd: AddChecker;
  readonly reconciler: Reconciler;
  readonly replayer: Replayer;
  /** Whether the disk has room for items. */
  readonly hasSpace: (group: number) => boolean;
  /** Whether retries or dead letters of this size fit, even if the disk has no room for new items. */
  readonly admitRetry: (group: number, bytes: number) => boolean;
  /** Lets another replica lead a Paxos group, if it can. */
  readonly leave: (group: number) => void;
  readonly gate: ProposeGate;
}

/** An answer, and how long it was held back because the client wanted to wait. */
type TimedAnswer = RpcAnswer & { readonly waited_ms?: number };

/** Add, Get and Reconcile. Until `serve` is called all answer that there is no master. */
export class StoreService {
  /** The configuration that requests are judged by; a reload puts a new one here. */
  view: StoreView;
  readonly #dead_letters = new DeadLetterService(() => this.view);
  readonly methods = {
    ...this.#dead_letters.methods,
    Add: (body: Uint8Array): Promise<RpcAnswer> => this.#answer('Add', () => this.#add(body)),
    AddMany: (body: Uint8Array): Promise<RpcAnswer> => addMany(body, this.methods.Add),
    Get: (body: Uint8Array, caller: RpcCaller): Promise<RpcAnswer> =>
      this.#answer('Get', () => this.#get(body, caller, ownRoom(this.view.items_byte_size_limit))),
    GetMany: (body: Uint8Array, caller: RpcCaller): Promise<RpcAnswer> =>
      getMany(body, caller, this.view.items_byte_size_limit, (...get) => this.#answer('Get', () => this.#get(...get))),
    TakeTokens: (body: Uint8Array): Promise<RpcAnswer> => this.#answer('TakeTokens', () => this.#takeTokens(body)),
    TakeOver: (body: Uint8Array): Promise<RpcAnswer> => this.#answer('TakeOver', () => this.#takeOver(body)),
    Peek: (body: Uint8Array): Promise<RpcAnswer> => this.#answer('Peek', () => this.#peek(body)),
    Replay: (body: Uint8Array): Promise<RpcAnswer> => this.#answer('Replay', () => this.#replay(body)),
    ResetFences: (body: Uint8Array): Promise<RpcAnswer> => this.#answer('ResetFences', () => this.#resetFences(body)),
    Reconcile: (body: Uint8Array): Promise<RpcAnswer> => this.#answer('Reconcile', () => this.#reconcile(body)),
  };
  readonly #options: StoreServiceOptions;
  /** By method and code. */
  readonly #refusals: ThrottledLogger;
  /** By queue. */
  readonly #jumps: ThrottledLogger;
  readonly #buckets = new TokenBuckets();
  readonly #takeovers = new Takeovers();
  readonly #sessions = new Sessions();
  #replication: Replication | null = null;

  constructor(options: StoreServiceOptions) {
    this.#options = options;
    this.view = options.view;
    this.#refusals = new ThrottledLogger(options.logger);
    this.#jumps = new ThrottledLogger(options.logger);
  }

  /** From now on requests are served. */
  serve(replication: Replication): void {
    this.#replication = replication;
    this.#dead_letters.serve(replication);
  }

  async #answer(method: string, work: () => Promise<TimedAnswer>): Promise<RpcAnswer> {
    const began_ms = performance.now();
    let result: number = RetCode.SYS;
    let waited_ms = 0;
    try {
      const reply = await work();
      result = reply.result;
      waited_ms = reply.waited_ms ?? 0;
      return reply;
    } catch (error) {
      if (error instanceof PhxError && error.code === 'PROTOBUF_PARSE') result = TransportResult.BAD_REQUEST;
      throw error;
    } finally {
      this.#options.metrics.answered(method, result, performance.now() - began_ms - waited_ms);
    }
  }

  async #add(body: Uint8Array): Promise<RpcAnswer> {
    const about = (): string => placeOf(scanAddRequest(body));
    if (this.#replication === null) return this.#refuse('Add', refusal(RetCode.NO_MASTER), about);
    const { log, machine, checkAdd, hasSpace, admitRetry, gate } = this.#replication;
    const dependencies = { view: this.view, log, machine, checkAdd, hasSpace, admitRetry, gate, now_ms: Date.now };
    const added = await addItems(body, dependencies);
    if ('redirect' in added) return this.#refuse('Add', added, about);
    if (added.first_cursor === null) {
      const delayed = await this.#delay(body, dependencies, about);
      if (delayed !== null) return delayed;
    }
    const { queue_id, first_cursor: cursor, items, item_bytes: bytes, repeated_items } = added;
    this.#options.metrics.added(items, bytes, repeated_items);
    if (store_events.add.active) store_events.add.publish({ queue_id, cursor, items, bytes, repeated_items });
    return { result: RetCode.OK, body: addReply(added.first_cursor, added.cursors, added.sequenced) };
  }

  /** Null: the request has no delayed items either. */
  async #delay(body: Uint8Array, dependencies: DelayDependencies, about: () => string): Promise<RpcAnswer | null> {
    const delayed = await delayItems(body, dependencies);
    if (delayed === null) return null;
    if ('redirect' in delayed) return this.#refuse('Add', delayed, about);
    const { kept_items, kept_bytes, known_items } = delayed;
    this.#options.metrics.added(kept_items, kept_bytes, known_items - kept_items);
    return { result: RetCode.OK, body: delayReply(delayed) };
  }

  async #get(body: Uint8Array, caller: RpcCaller, room: ReplyRoom): Promise<TimedAnswer> {
    const request = decode('GetRequest', body);
    const about = (): string => `${placeOf(request)}, consumer group ${request.consumer_group_id}`;
    if (this.#replication === null) return this.#refuse('Get', refusal(RetCode.NO_MASTER), about);
    if (request.stale) return this.#getStale(request, this.#replication);
    const { log, machine, waiting_gets, onAcknowledged, reconciler } = this.#replication;
    let report = handledCounts(request.handled_report);
    const got = await getItems(request, {
      view: this.view,
      log,
      machine,
      waiting_gets,
      takeovers: this.#takeovers,
      sessions: this.#sessions,
      wall_ms: Date.now,
      caller,
      room,
      now_ms: () => performance.now(),
      onAcknowledged,
      onJumped: (queue, consumer_group, from, to) => this.#jumped(queue, consumer_group, from, to),
      onHandedOut: (queue, consumer_group, start, read) => {
        reconciler.handedOut(queue, consumer_group, start, read, report);
        report = null;
      },
      markOf: (queue, consumer_group) => reconciler.markOf(queue, consumer_group),
      onUnreadable: (queue, error) => this.#unreadable(queue, error),
    });
    if ('redirect' in got) return { ...this.#refuse('Get', got, about), waited_ms: got.waited_ms ?? 0 };
    const { items, item_bytes: bytes, frames, cursors, skipped_items, waited_ms } = got;
    this.#options.metrics.got(items, bytes, skipped_items);
    if (store_events.get.active) {
      store_events.get.publish({
        queue_id: request.queue_id,
        consumer_group_id: request.consumer_group_id,
        items,
        bytes,
        skipped_items,
        acknowledged: cursors.prev,
        handed_out: cursors.next,
        waited_ms,
      });
    }
    return { result: RetCode.OK, body: getReply(frames, cursors, got.session), waited_ms };
  }

  async #getStale(request: GetRequest, { log, machine }: Replication): Promise<RpcAnswer> {
    const found = await getStale(request, {
      view: this.view,
      log,
      machine,
      now_ms: () => performance.now(),
      onUnreadable: (queue, error) => this.#unreadable(queue, error),
    });
    if ('redirect' in found) return this.#refuse('Get', found, () => placeOf(request));
    return { result: RetCode.OK, body: getReply(found.frames, found.end) };
  }

  async #peek(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('GetRequest', body);
    const about = (): string => placeOf(request);
    if (this.#replication === null) return this.#refuse('Peek', refusal(RetCode.NO_MASTER), about);
    const { log, machine } = this.#replication;
    const found = await peekItems(request, this.view, log, machine);
    if ('redirect' in found) return this.#refuse('Peek', found, about);
    return { result: RetCode.OK, body: getReply(found.frames, found.end) };
  }

  async #replay(body: Uint8Array): Promise<RpcAnswer> {
    const { value } = decode('StringValue', body);
    if (this.#replication === null) return { result: RetCode.NO_MASTER, body: [] };
    const answer = await answerReplay(value, this.#replication.replayer);
    if (answer === null) return { result: RetCode.ARG, body: [] };
    return { result: RetCode.OK, body: [encode('StringValue', { value: JSON.stringify(answer) })] };
  }

  async #resetFences(body: Uint8Array): Promise<RpcAnswer> {
    const { value } = decode('StringValue', body);
    if (this.#replication === null) return { result: RetCode.NO_MASTER, body: [] };
    const { log, machine } = this.#replication;
    const answer = await answerReset(value, log, machine);
    if (answer === null) return { result: RetCode.ARG, body: [] };
    return { result: RetCode.OK, body: [encode('StringValue', { value: JSON.stringify(answer) })] };
  }

  async #reconcile(body: Uint8Array): Promise<RpcAnswer> {
    const { value: queue } = decode('StringValue', body);
    if (this.#replication === null) return { result: RetCode.NO_MASTER, body: [] };
    const { machine, reconciler, log } = this.#replication;
    await reconciler.run();
    const report = reconciliationReport(log, machine, reconciler, queue === '' ? null : Number(queue));
    return { result: RetCode.OK, body: [encode('StringValue', { value: JSON.stringify(report) })] };
  }

  async #takeTokens(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('TakeTokensRequest', body);
    const about = (): string => `${placeOf(request)}, consumer group ${request.consumer_group_id}`;
    if (this.#replication === null) return this.#refuse('TakeTokens', refusal(RetCode.NO_MASTER), about);
    const { log } = this.#replication;
    const now_ms = performance.now();
    const taken = takeTokens(request, { view: this.view, log, buckets: this.#buckets, now_ms });
    if ('redirect' in taken) return this.#refuse('TakeTokens', taken, about);
    return { result: RetCode.OK, body: [encode('TakeTokensResponse', { ...taken, redirect_addr: {} })] };
  }

  async #takeOver(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('TakeOverRequest', body);
    const { topic_id, store_id } = request;
    const about = (): string => `topic ${topic_id}, store ${store_id}`;
    if (this.#replication === null) return this.#refuse('TakeOver', refusal(RetCode.NO_MASTER), about);
    if (topic_id !== this.view.topic_id) return this.#refuse('TakeOver', refusal(RetCode.RANGE_TOPIC), about);
    if (store_id !== this.view.store_id) return this.#refuse('TakeOver', refusal(RetCode.RANGE_STORE), about);
    const takeover = this.#takeovers.answer(request, this.view, this.#replication.log, performance.now());
    if (takeover === null) return this.#refuse('TakeOver', refusal(RetCode.ARG), about);
    return { result: RetCode.OK, body: [encode('TakeOverResponse', takeover)] };
  }

  #refuse(method: string, { code, redirect }: Refusal, detail: () => string): RpcAnswer {
    store_events.refuse.publish({ method, ret: code });
    // Clients that look for the master are no news.
    if (code !== RetCode.NOT_MASTER && code !== RetCode.NO_MASTER) {
      const cause = REFUSAL_CAUSES.get(code);
      const line = `${method} refused with ${retCodeName(code)} (${code}): ${detail()}${cause === undefined ? '' : `; ${cause}`}`;
      this.#refusals.warn(`${method} ${code}`, {}, line);
    }
    return { result: code, body: refusalReply(redirect) };
  }

  #jumped({ queue_id }: QueueState, consumer_group: number, from: number, to: number): void {
    this.#options.metrics.jumped();
    store_events.cursor_jump.publish({ queue_id, consumer_group_id: consumer_group, from, to });
    this.#jumps.warn(
      String(queue_id),
      {},
      `queue ${queue_id}: consumer group ${consumer_group} stood at cursor ${from}, below what is retained: ` +
        `it goes on behind ${to}, what was in between is gone`,
    );
  }

  /** Another replica can serve the group while this one repairs its log. */
  #unreadable({ queue_id, group }: QueueState, error: PhxError): void {
    const hint = error.code === 'LOG_CORRUPT' ? '; the repair of the log has begun' : '';
    const what = `queue ${queue_id} (group ${group}) cannot be read: ${error.code}: ${error.message}${hint}`;
    this.#options.logger.error(what);
    if (error.code === 'LOG_CORRUPT') this.#replication?.leave(group);
  }
}

function placeOf({ topic_id, store_id, queue_id }: Destination): string {
  return `topic ${topic_id}, store ${store_id}, queue ${queue_id}`;
}

/** The handler outcomes that a Get reports, or null if the consumer sends none. */
function handledCounts(report: HandledReport | undefined): HandledCounts | null {
  if (report === undefined) return null;
  const { from_cursor_id, handled, retried, dead_lettered, dropped } = report;
  return { from_cursor: cursorFromWire(from_cursor_id), handled, retried, dead_lettered, dropped };
}
