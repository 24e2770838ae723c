/** The store's data-plane RPC methods. Operator methods are in host/admin/. */

import { performance } from 'node:perf_hooks';
import type { LogFields, Logger } from '../common/diagnostics/logger.js';
import { ThrottledLogger } from '../common/diagnostics/throttled_logger.js';
import { PhxError } from '../errors.js';
import type { ReplicatedLog } from '../paxos/replicated_log.js';
import { scanAddRequest } from '../protocol/add_request.js';
import {
  decode,
  encode,
  type GetRequest,
  type HandledReport,
  type TakeOverRequest,
  type TakeTokensRequest,
} from '../protocol/messages.js';
import { RetCode, retCodeName, TransportResult } from '../protocol/ret_code.js';
import type { RpcCaller } from '../rpc/server/connection.js';
import type { RpcAnswer } from '../rpc/server/server.js';
import { store_events } from './events.js';
import type { StoreView } from './host/config/store_view.js';
import type { StoreStateMachine } from './host/state/state_machine.js';
import type { StoreMetrics } from './metrics.js';
import { addItems } from './numbered/add/add.js';
import type { AddChecker } from './numbered/add/add_check.js';
import { addMany } from './numbered/add/add_many.js';
import { TokenBuckets, takeTokens } from './numbered/coordination/rate_tokens.js';
import { Sessions } from './numbered/coordination/sessions.js';
import { Takeovers } from './numbered/coordination/takeovers.js';
import { DeadLetterService } from './numbered/dead_letters/service.js';
import { type DelayDependencies, delayItems, delayReply } from './numbered/delayed/service.js';
import { answerReset } from './numbered/fences/service.js';
import { getItems } from './numbered/get/get.js';
import { getMany } from './numbered/get/get_many.js';
import type { LongPolls } from './numbered/get/long_polls.js';
import { peekItems } from './numbered/get/peek.js';
import { type ReplyBudget, singleBudget } from './numbered/get/reply_budget.js';
import { getStale } from './numbered/get/stale_get.js';
import type { QueueState } from './numbered/queue/queue_state.js';
import type { HandledCounts } from './numbered/reconciliation/consumer_ledger.js';
import type { Reconciler } from './numbered/reconciliation/reconciler.js';
import { reconciliationReport } from './numbered/reconciliation/report.js';
import type { Replayer } from './numbered/replay/replayer.js';
import { answerReplay } from './numbered/replay/service.js';
import { addReply, getReply, refusalReply } from './numbered/reply.js';
import { checkStore, type Refusal, refusal } from './shared/admission.js';
import { cursorFromWire } from './shared/cursor.js';
import type { ProposeGate } from './shared/propose_gate.js';
import { storeTime } from './shared/store_time.js';

/** Logged with a refusal whose cause an operator can fix. */
const REFUSAL_HINTS: ReadonlyMap<RetCode, string> = new Map([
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

/** Dependencies of {@link StoreService}. */
export interface StoreServiceOptions {
  readonly view: StoreView;
  readonly metrics: Pick<StoreMetrics, 'replica' | 'added' | 'delivered' | 'jumped'>;
  readonly logger: Logger;
}

/** The components that serve requests. They exist only after the log is recovered. */
export interface Replication {
  readonly log: ReplicatedLog;
  readonly machine: StoreStateMachine;
  readonly long_polls: LongPolls;
  /** Called when a consumer group's acknowledged cursor is ahead of its replicated cursor. */
  readonly onAcknowledged: (group: number, queue_id: number, consumer_group: number) => void;
  readonly checkAdd: AddChecker;
  readonly reconciler: Reconciler;
  /** Checks all lease groups, and adds any mismatch to the findings of `reconciler`. */
  readonly reconcileLeases: () => void;
  readonly replayer: Replayer;
  /** Whether the disks of a Paxos group have space for new items. */
  readonly hasSpace: (group: number) => boolean;
  /** Whether retries or dead letters of this size fit, even if the disks have no space for new items. */
  readonly admitRetry: (group: number, bytes: number) => boolean;
  /** Called when `store_delayed_bytes` refuses an Add. */
  readonly onDelayRefused?: (() => void) | undefined;
  /** Tries to transfer the leadership of a Paxos group to another replica. */
  readonly transferLeadership: (group: number) => void;
  readonly gate: ProposeGate;
}

/** A reply, with the time that it spent long-polling. The latency metric excludes that time. */
type TimedAnswer = RpcAnswer & { readonly waited_ms?: number };

/**
 * Decodes each request, calls its handler, encodes the reply, and records metrics, events and refusals. Until `serve`
 * is called, valid requests are refused with NO_MASTER.
 */
export class StoreService {
  /** The configuration that requests are validated against. A reload replaces it. */
  view: StoreView;
  readonly #dead_letters = new DeadLetterService(() => this.view);
  readonly methods = {
    ...this.#dead_letters.methods,
    Add: (body: Uint8Array): Promise<RpcAnswer> => this.#dispatch('Add', () => body, this.#add),
    AddMany: (body: Uint8Array): Promise<RpcAnswer> => addMany(body, this.methods.Add),
    Get: (body: Uint8Array, caller: RpcCaller): Promise<RpcAnswer> =>
      this.#dispatchGet(body, caller, singleBudget(this.view.items_byte_size_limit)),
    GetMany: (body: Uint8Array, caller: RpcCaller): Promise<RpcAnswer> =>
      getMany(body, caller, this.view.items_byte_size_limit, (...get) => this.#dispatchGet(...get)),
    TakeTokens: (body: Uint8Array): Promise<RpcAnswer> =>
      this.#dispatch('TakeTokens', () => decode('TakeTokensRequest', body), this.#takeTokens),
    TakeOver: (body: Uint8Array): Promise<RpcAnswer> =>
      this.#dispatch('TakeOver', () => decode('TakeOverRequest', body), this.#takeOver),
    Peek: (body: Uint8Array): Promise<RpcAnswer> =>
      this.#dispatch('Peek', () => decode('GetRequest', body), this.#peek),
    Replay: this.#jsonMethod('Replay', (json, { replayer }) => answerReplay(json, replayer)),
    ResetFences: this.#jsonMethod('ResetFences', (json, { log, machine }) => answerReset(json, log, machine)),
    Reconcile: this.#jsonMethod('Reconcile', async (queue, { log, machine, reconciler, reconcileLeases }) => {
      reconcileLeases();
      await reconciler.run();
      return reconciliationReport(log, machine, reconciler, queue === '' ? null : Number(queue));
    }),
  };
  readonly #options: StoreServiceOptions;
  /** Throttled per method and return code. */
  readonly #refusals: ThrottledLogger;
  /** Throttled per queue. */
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

  /** Starts serving requests. */
  serve(replication: Replication): void {
    this.#replication = replication;
    this.#dead_letters.serve(replication);
  }

  /** Parses a request, handles it and records its latency. `unavailable` replaces the refusal sent before `serve`. */
  async #dispatch<Request>(
    method: string,
    parse: () => Request,
    handle: (this: StoreService, request: Request, replication: Replication) => TimedAnswer | Promise<TimedAnswer>,
    unavailable?: RpcAnswer,
  ): Promise<RpcAnswer> {
    const began_ms = performance.now();
    let result: number = RetCode.SYS;
    let waited_ms = 0;
    try {
      const request = parse();
      const reply: TimedAnswer =
        this.#replication === null
          ? (unavailable ?? this.#refuse(method, refusal(RetCode.NO_MASTER)))
          : await handle.call(this, request, this.#replication);
      result = reply.result;
      waited_ms = reply.waited_ms ?? 0;
      return reply;
    } catch (error) {
      if (error instanceof PhxError && error.code === 'PROTOBUF_PARSE') result = TransportResult.BAD_REQUEST;
      throw error;
    } finally {
      this.#options.metrics.replica.answered(method, result, performance.now() - began_ms - waited_ms);
    }
  }

  #dispatchGet(body: Uint8Array, caller: RpcCaller, budget: ReplyBudget): Promise<RpcAnswer> {
    return this.#dispatch(
      'Get',
      () => decode('GetRequest', body),
      (request, replication) =>
        request.stale ? this.#getStale(request, replication) : this.#get(request, replication, caller, budget),
    );
  }

  /** Builds a method that takes a string and returns JSON, each in a `StringValue`. A null result means ARG. */
  #jsonMethod(
    method: string,
    handle: (argument: string, replication: Replication) => Promise<object | null>,
  ): (body: Uint8Array) => Promise<RpcAnswer> {
    const reply = async (argument: string, replication: Replication): Promise<RpcAnswer> => {
      const result = await handle(argument, replication);
      if (result === null) return { result: RetCode.ARG, body: [] };
      return { result: RetCode.OK, body: [encode('StringValue', { value: JSON.stringify(result) })] };
    };
    return (body) =>
      this.#dispatch(method, () => decode('StringValue', body).value, reply, { result: RetCode.NO_MASTER, body: [] });
  }

  async #add(body: Uint8Array, replication: Replication): Promise<RpcAnswer> {
    const { log, machine, checkAdd, hasSpace, admitRetry, gate } = replication;
    const now_ms = (): number => storeTime(replication);
    const dependencies = { view: this.view, log, machine, checkAdd, hasSpace, admitRetry, gate, now_ms };
    const added = await addItems(body, dependencies);
    if ('redirect' in added) return this.#refuse('Add', added, body);
    if (added.first_cursor === null) {
      const delayed = await this.#delay(body, { onDelayRefused: replication.onDelayRefused, ...dependencies });
      if (delayed !== null) return delayed;
    }
    const { queue_id, first_cursor: cursor, items, item_bytes: bytes, repeated_items } = added;
    this.#options.metrics.added(items, bytes, repeated_items);
    if (store_events.add.active) store_events.add.publish({ queue_id, cursor, items, bytes, repeated_items });
    return { result: RetCode.OK, body: addReply(added.first_cursor, added.cursors, added.sequenced) };
  }

  /** Handles the delayed items of an Add. Returns null if it has none. */
  async #delay(body: Uint8Array, dependencies: DelayDependencies): Promise<RpcAnswer | null> {
    const delayed = await delayItems(body, dependencies);
    if (delayed === null) return null;
    if ('redirect' in delayed) return this.#refuse('Add', delayed, body);
    const { kept_items, kept_bytes, known_items } = delayed;
    this.#options.metrics.added(kept_items, kept_bytes, known_items - kept_items);
    return { result: RetCode.OK, body: delayReply(delayed) };
  }

  async #get(
    request: GetRequest,
    replication: Replication,
    caller: RpcCaller,
    budget: ReplyBudget,
  ): Promise<TimedAnswer> {
    const { log, machine, long_polls, onAcknowledged, reconciler } = replication;
    let report = handledCounts(request.handled_report);
    const got = await getItems(request, {
      view: this.view,
      log,
      machine,
      long_polls,
      takeovers: this.#takeovers,
      sessions: this.#sessions,
      wall_ms: () => storeTime(replication),
      caller,
      budget,
      now_ms: () => performance.now(),
      onAcknowledged,
      onJumped: (queue, consumer_group, from, to) => this.#jumped(queue, consumer_group, from, to),
      onDelivered: (queue, consumer_group, start, read) => {
        reconciler.recordDelivery(queue, consumer_group, start, read, report);
        report = null;
      },
      markOf: (queue, consumer_group) => reconciler.markOf(queue, consumer_group),
      onUnreadable: (queue, error) => this.#unreadable(queue, error),
    });
    if ('redirect' in got) return { ...this.#refuse('Get', got, request), waited_ms: got.waited_ms ?? 0 };
    const { items, item_bytes: bytes, frames, cursors, skipped_items, waited_ms } = got;
    this.#options.metrics.delivered(items, bytes, skipped_items);
    if (store_events.get.active) {
      store_events.get.publish({
        queue_id: request.queue_id,
        consumer_group_id: request.consumer_group_id,
        items,
        bytes,
        skipped_items,
        acknowledged: cursors.prev,
        delivered: cursors.next,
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
    if ('redirect' in found) return this.#refuse('Get', found, request);
    return { result: RetCode.OK, body: getReply(found.frames, found.end) };
  }

  async #peek(request: GetRequest, { log, machine }: Replication): Promise<RpcAnswer> {
    const found = await peekItems(request, this.view, log, machine);
    if ('redirect' in found) return this.#refuse('Peek', found, request);
    return { result: RetCode.OK, body: getReply(found.frames, found.end) };
  }

  #takeTokens(request: TakeTokensRequest, { log }: Replication): RpcAnswer {
    const now_ms = performance.now();
    const taken = takeTokens(request, { view: this.view, log, buckets: this.#buckets, now_ms });
    if ('redirect' in taken) return this.#refuse('TakeTokens', taken, request);
    return { result: RetCode.OK, body: [encode('TakeTokensResponse', { ...taken, redirect_addr: {} })] };
  }

  #takeOver(request: TakeOverRequest, { log }: Replication): RpcAnswer {
    const refused = checkStore(this.view, request);
    if (refused !== null) return this.#refuse('TakeOver', refused, request);
    const takeover = this.#takeovers.answer(request, this.view, log, performance.now());
    if (takeover === null) return this.#refuse('TakeOver', refusal(RetCode.ARG), request);
    return { result: RetCode.OK, body: [encode('TakeOverResponse', takeover)] };
  }

  #refuse(method: string, { code, redirect }: Refusal, request: LoggedRequest = {}): RpcAnswer {
    store_events.refuse.publish({ method, ret: code });
    // These two codes are routine: clients receive them while they search for the master.
    if (code !== RetCode.NOT_MASTER && code !== RetCode.NO_MASTER) {
      const fields = {
        method,
        code: retCodeName(code),
        ret: code,
        ...targetOf(request),
        hint: REFUSAL_HINTS.get(code),
      };
      this.#refusals.warn(`${method} ${code}`, fields, 'request refused');
    }
    return { result: code, body: refusalReply(redirect) };
  }

  #jumped({ queue_id }: QueueState, consumer_group: number, from: number, to: number): void {
    this.#options.metrics.jumped();
    store_events.cursor_jump.publish({ queue_id, consumer_group_id: consumer_group, from, to });
    const fields = { queue: queue_id, consumer_group, from, to };
    this.#jumps.warn(String(queue_id), fields, 'consumer group skips items that were already deleted');
  }

  /** If the log is corrupt, another replica should serve the Paxos group while this one repairs its log. */
  #unreadable({ queue_id, group }: QueueState, error: PhxError): void {
    const is_corrupt = error.code === 'LOG_CORRUPT';
    const hint = is_corrupt ? 'log repair has started' : undefined;
    this.#options.logger.error(
      { queue: queue_id, group, code: error.code, error: error.message, hint },
      'cannot read queue',
    );
    if (is_corrupt) this.#replication?.transferLeadership(group);
  }
}

/** A decoded request, or the raw body of an Add. The raw body is parsed only if its refusal is logged. */
type LoggedRequest = Uint8Array | Partial<Pick<GetRequest, 'topic_id' | 'store_id' | 'queue_id' | 'consumer_group_id'>>;

function targetOf(request: LoggedRequest): LogFields {
  const target: Exclude<LoggedRequest, Uint8Array> = request instanceof Uint8Array ? scanAddRequest(request) : request;
  return {
    topic: target.topic_id,
    store: target.store_id,
    queue: target.queue_id,
    consumer_group: target.consumer_group_id,
  };
}

/** The handler outcomes that a Get reports, or null if the consumer sends none. */
function handledCounts(report: HandledReport | undefined): HandledCounts | null {
  if (report === undefined) return null;
  const { from_cursor_id, handled, retried, dead_lettered, dropped } = report;
  return { from_cursor: cursorFromWire(from_cursor_id), handled, retried, dead_lettered, dropped };
}
