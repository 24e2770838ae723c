import { PhxError } from '../errors.js';
import { producer_events } from '../producer/events.js';
import {
  type AddResponse,
  type Addr,
  type DeadLetter,
  decode,
  encode,
  type GetRequest,
  type GetResponse,
  type Init,
  type PartAnswer,
  type TakeTokensRequest,
  type TakeTokensResponse,
} from '../protocol/messages.js';
import { RetCode, TransportResult } from '../protocol/ret_code.js';
import type { RpcReply } from '../rpc/client/call.js';
import { isWrongReplica, type MasterClient } from '../rpc/client/master_client.js';
import { SpareBuffers } from '../rpc/spare_buffers.js';
import {
  addBody,
  addManyBody,
  type Body,
  bytesOf,
  type DelayedBytes,
  type Due,
  delayedAddBody,
  type Sequencing,
} from './add_body.js';
import { EnqueueError } from './enqueue_error.js';
import { MethodSupport } from './method_support.js';

/** A queue of a store, and the store's replicas. */
export interface Route {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly addrs: readonly Addr[];
}

/** What a Get came back with; `response` is undefined if there was no answer, or none that can be read. */
export interface GetOutcome {
  readonly ret: number;
  readonly response: GetResponse | undefined;
}

/** A Get from one queue. */
export interface OneGet {
  readonly route: Route;
  readonly request: Init<GetRequest>;
}

/** What a TakeTokens came back with. */
export interface TokensOutcome {
  readonly ret: number;
  readonly response: TakeTokensResponse | undefined;
}

/** How long one replica may take to answer a TakeTokens, in milliseconds. */
const TAKE_TOKENS_MS = 1_000;

/** Cursor of an item that the store took before, without knowing any more where it is. */
export const CURSOR_UNKNOWN = 0xffff_ffff_ffff_ffffn;

/** How an Add goes about it. */
export interface AddOptions {
  readonly signal?: AbortSignal | undefined;
  /** Null: the items have no sequences. */
  readonly sequencing?: Sequencing | null;
  /** When each item is due; null: all at once. */
  readonly due?: readonly Due[] | null;
}

/** Where the items of an Add are. */
export interface AddedItems {
  /** One for each item; `CURSOR_UNKNOWN` for those that are due later. */
  readonly cursors: readonly bigint[];
  /** The store takes an item with a sequence once only. */
  readonly sequenced: boolean;
}

/** A text that names the queue; queues of one store may have different masters. */
export function routeKey({ topic_id, store_id, queue_id }: Route): string {
  return `${topic_id}:${store_id}:${queue_id}`;
}

/** Items for one queue. */
export interface OneAdd {
  readonly route: Route;
  /** Encoded QItems. */
  readonly items: readonly Uint8Array[];
  readonly options: Omit<AddOptions, 'signal'>;
}

/** Add and Get at the master of a queue. */
export class StoreClient {
  readonly #masters: MasterClient;
  readonly #add_many: MethodSupport;
  readonly #get_many: MethodSupport;
  /** For requests of several Adds. One goes back only when its answer says that the server had all of it. */
  readonly #spares = new SpareBuffers();

  constructor(masters: MasterClient) {
    this.#masters = masters;
    this.#add_many = new MethodSupport(masters, 'AddMany');
    this.#get_many = new MethodSupport(masters, 'GetMany');
  }

  /** The master of a queue, if it is known and takes several Adds in one request; else null. */
  masterForAddMany(route_key: string): Addr | null {
    return this.#masterWith(this.#add_many, route_key);
  }

  /** The same for several Gets. */
  masterForGetMany(route_key: string): Addr | null {
    return this.#masterWith(this.#get_many, route_key);
  }

  #masterWith(support: MethodSupport, route_key: string): Addr | null {
    const master = this.#masters.cachedMaster(route_key);
    return master !== null && support.has(master) ? master : null;
  }

  /**
   * Adds encoded QItems to a queue, and resolves to where they are. Never goes to a second replica when a first one may
   * have taken the items. Throws EnqueueError.
   */
  add(route: Route, items: readonly Uint8Array[], options: AddOptions = {}): Promise<AddedItems> {
    return this.#told(route, items, () => this.#add(route, items, options));
  }

  /**
   * Adds to several queues in one request to the replica that leads them. Each Add ends as if it had been made by itself, which it
   * is where the replica does not lead its queue any more.
   */
  addMany(target: Addr, adds: readonly OneAdd[], signal: AbortSignal): Promise<AddedItems>[] {
    const answers = this.#callMany(target, adds, signal);
    return adds.map((add, position) =>
      this.#told(add.route, add.items, () => this.#answered(target, add, position, answers, signal)),
    );
  }

  /** Resolves to null if nothing was sent. Throws EnqueueError. */
  async #callMany(target: Addr, adds: readonly OneAdd[], signal: AbortSignal): Promise<readonly PartAnswer[] | null> {
    const bodies = adds.map(({ route, items, options }) => bodyOf(route, items, options, target));
    const request = bytesOf(addManyBody(bodies), this.#spares);
    try {
      const { result, body } = await this.#masters.callAt(target, 'store', 'AddMany', request, signal);
      // An older program may have taken the place of the one that knew the method.
      if (result === RetCode.SYS) this.#add_many.forget(target);
      if (result !== RetCode.OK) throw EnqueueError.ofAnswer(result, `${target.ip}:${target.port}`);
      this.#spares.giveBack(request);
      return answersOf(body, adds.length);
    } catch (cause) {
      if (!(cause instanceof PhxError) || cause instanceof EnqueueError) throw cause;
      if (cause.code === 'ABORTED' || cause.code === 'CLOSED') throw EnqueueError.ofNoAnswer(cause);
      this.#add_many.forget(target);
      this.#masters.markUnreachable(target);
      if (cause.code === 'RPC_CONNECT') return null;
      throw EnqueueError.ofNoAnswer(cause);
    }
  }

  async #answered(
    target: Addr,
    { route, items, options }: OneAdd,
    position: number,
    answers: Promise<readonly PartAnswer[] | null>,
    signal: AbortSignal,
  ): Promise<AddedItems> {
    const answer = (await answers)?.[position];
    if (answer === undefined || isWrongReplica(answer.result)) {
      this.#masters.forget(routeKey(route), target);
      return this.#add(route, items, { ...options, signal });
    }
    return resultOf({ result: answer.result, body: answer.response }, route, items, options);
  }

  async #told(route: Route, items: readonly Uint8Array[], work: () => Promise<AddedItems>): Promise<AddedItems> {
    const { add, add_succ, add_fail } = producer_events;
    if (!add.active && !add_succ.active && !add_fail.active) return work();
    const { topic_id, store_id, queue_id } = route;
    const bytes = items.reduce((sum, item) => sum + item.length, 0);
    const about = { topic_id, store_id, queue_id, items: items.length, bytes };
    const began_ms = performance.now();
    add.publish(about);
    try {
      const added = await work();
      const cursor_id = added.cursors[0] ?? CURSOR_UNKNOWN;
      add_succ.publish({ cursor_id, elapsed_ms: performance.now() - began_ms, ...about });
      return added;
    } catch (error) {
      if (error instanceof EnqueueError) {
        const { ret, outcome_unknown } = error;
        add_fail.publish({ ...about, ret, outcome_unknown, elapsed_ms: performance.now() - began_ms });
      }
      throw error;
    }
  }

  async #add(route: Route, items: readonly Uint8Array[], options: AddOptions): Promise<AddedItems> {
    const { signal } = options;
    let reply: RpcReply;
    try {
      reply = await this.#masters.call({
        route: routeKey(route),
        candidates: route.addrs,
        service: 'store',
        method: 'Add',
        idempotent: false,
        encodeFor: (server) => bytesOf(bodyOf(route, items, options, server)),
        redirectOf,
        signal,
      });
    } catch (cause) {
      if (cause instanceof PhxError) throw EnqueueError.ofNoAnswer(cause);
      throw cause;
    }
    return resultOf(reply, route, items, options);
  }

  /** Puts items of a queue among its dead letters; that is done once for an item and consumer group. Resolves to the return code. */
  async bury(route: Route, letters: readonly Init<DeadLetter>[], signal: AbortSignal): Promise<number> {
    const { topic_id, store_id } = route;
    try {
      const { result } = await this.#masters.call({
        route: routeKey(route),
        candidates: route.addrs,
        service: 'store',
        method: 'Bury',
        idempotent: true,
        encodeFor: () => encode('BuryRequest', { topic_id, store_id, letters }),
        redirectOf,
        signal,
      });
      return result;
    } catch (cause) {
      if (!(cause instanceof PhxError)) throw cause;
      return TransportResult.SOCKET_TIMEOUT;
    }
  }

  /**
   * Asks for tokens of a rate limit; resolves to the code, and the answer where it is OK. Throws PhxError RPC_* where
   * there is no answer.
   */
  async takeTokens(route: Route, request: Init<TakeTokensRequest>, signal: AbortSignal): Promise<TokensOutcome> {
    const { result, body } = await this.#masters.call({
      route: routeKey(route),
      candidates: route.addrs,
      service: 'store',
      method: 'TakeTokens',
      idempotent: true,
      encodeFor: ({ ip, port, paxos_port }) =>
        encode('TakeTokensRequest', { master_addr: { ip, port, paxos_port }, ...request }),
      redirectOf,
      signal,
      timeout_ms: TAKE_TOKENS_MS,
    });
    return { ret: result, response: result === RetCode.OK ? decode('TakeTokensResponse', body) : undefined };
  }

  /** Fetches from a queue, or only acknowledges. A Get that is repeated does no harm. Never rejects. */
  async get(route: Route, request: Init<GetRequest>, signal: AbortSignal): Promise<GetOutcome> {
    try {
      const { result, body } = await this.#masters.call({
        route: routeKey(route),
        candidates: route.addrs,
        service: 'store',
        method: 'Get',
        idempotent: true,
        encodeFor: ({ ip, port, paxos_port }) =>
          encode('GetRequest', { master_addr: { ip, port, paxos_port }, ...request }),
        redirectOf,
        signal,
      });
      return gotOf(result, body);
    } catch (cause) {
      if (!(cause instanceof PhxError)) throw cause;
      const ret = cause.code === 'RPC_TIMEOUT' ? TransportResult.SOCKET_TIMEOUT : RetCode.SYS;
      return { ret: cause.code === 'PROTOBUF_PARSE' ? RetCode.PROTOBUF_PARSE : ret, response: undefined };
    }
  }

  /**
   * Fetches from several queues in one request to the replica that leads them; it is answered as soon as one of them has something.
   * Resolves to an outcome for each Get, null where it has to be made by itself. Never rejects.
   */
  async getMany(target: Addr, gets: readonly OneGet[], signal: AbortSignal): Promise<readonly (GetOutcome | null)[]> {
    const { ip, port, paxos_port } = target;
    const bodies = gets.map(({ request }) =>
      encode('GetRequest', { master_addr: { ip, port, paxos_port }, ...request }),
    );
    try {
      const request = encode('GetManyRequest', { gets: bodies });
      const { result, body } = await this.#masters.callAt(target, 'store', 'GetMany', request, signal);
      if (result === RetCode.OK) {
        const { answers } = decode('ManyResponse', body);
        return gets.map(({ route }, position) => this.#gotTogether(target, route, answers[position]));
      }
      // An older program may have taken the place of the one that knew the method.
      this.#get_many.forget(target);
    } catch (cause) {
      if (!(cause instanceof PhxError)) throw cause;
      if (cause.code !== 'ABORTED' && cause.code !== 'CLOSED') {
        this.#get_many.forget(target);
        this.#masters.markUnreachable(target);
      }
    }
    return gets.map(() => null);
  }

  #gotTogether(target: Addr, route: Route, answer: PartAnswer | undefined): GetOutcome | null {
    if (answer !== undefined && !isWrongReplica(answer.result)) return gotOf(answer.result, answer.response);
    this.#masters.forget(routeKey(route), target);
    return null;
  }
}

/** Throws PhxError PROTOBUF_PARSE. */
function gotOf(ret: number, body: Uint8Array): GetOutcome {
  return { ret, response: ret === RetCode.OK ? decode('GetResponse', body) : undefined };
}

/** The responses to all methods have the same field there. */
function redirectOf(body: Uint8Array): Addr | null {
  try {
    return decode('AddResponse', body).redirect_addr ?? null;
  } catch (cause) {
    if (cause instanceof PhxError) return null;
    throw cause;
  }
}

function bodyOf(
  route: Route,
  items: readonly Uint8Array[],
  { sequencing = null, due = null }: AddOptions,
  server: Addr,
): Body {
  if (due === null) return addBody(route, items, server, sequencing);
  return delayedAddBody(route, delayedBytes(items, due), server, sequencing);
}

/** Throws EnqueueError. */
function resultOf(
  { result, body, is_cpp_server = false }: RpcReply,
  route: Route,
  items: readonly Uint8Array[],
  { due = null }: AddOptions,
): AddedItems {
  if (result !== RetCode.OK) throw EnqueueError.ofAnswer(result, `store ${route.store_id}`);
  return due === null ? addedOf(body, items.length, is_cpp_server) : keptOf(body, items.length, route);
}

function answersOf(body: Uint8Array, adds: number): readonly PartAnswer[] {
  const { answers } = decode('ManyResponse', body);
  if (answers.length !== adds) throw unbelievable(`has ${answers.length} parts, not ${adds}`);
  return answers;
}

function delayedBytes(items: readonly Uint8Array[], due: readonly Due[]): DelayedBytes[] {
  return items.map((bytes, position) => ({ bytes, due: due[position] ?? { after_ms: 0 } }));
}

function responseOf(body: Uint8Array): AddResponse {
  try {
    return decode('AddResponse', body);
  } catch (cause) {
    throw unbelievable('cannot be read', cause);
  }
}

/** Items that were to be kept aside. A server that knows nothing of that took none, and says that all is well. */
function keptOf(body: Uint8Array, items: number, { store_id }: Route): AddedItems {
  const { delayed_items, sequenced } = responseOf(body);
  if (delayed_items === 0) {
    const message = `store ${store_id} cannot deliver items later: it is of the C++ original, or of an older release`;
    throw new EnqueueError(RetCode.NO_IMPL, message, { code: 'UNSUPPORTED' });
  }
  if (delayed_items !== items) throw unbelievable(`is about ${delayed_items} of ${items} items`);
  return { cursors: Array.from({ length: items }, () => CURSOR_UNKNOWN), sequenced };
}

/** A store of the C++ original gives all items of an Add the same cursor. */
function addedOf(body: Uint8Array, items: number, is_cpp_server: boolean): AddedItems {
  const { cursor_id, cursor_runs, sequenced } = responseOf(body);
  const runs = cursor_runs.length > 0 ? cursor_runs : [{ first_cursor_id: cursor_id, items }];
  if (runs.reduce((sum, run) => sum + run.items, 0) !== items) throw unbelievable(`is not about ${items} items`);
  const cursors: bigint[] = [];
  for (const { first_cursor_id: first, items: run_items } of runs) {
    const step = first === CURSOR_UNKNOWN || (is_cpp_server && cursor_runs.length === 0) ? 0n : 1n;
    for (let i = 0n; i < run_items; i += 1n) cursors.push(first + i * step);
  }
  return { cursors, sequenced };
}

/** The items are in the queue, but who answers like this cannot be believed. */
function unbelievable(how: string, cause?: unknown): EnqueueError {
  const message = `the answer to an Add ${how}`;
  return new EnqueueError(RetCode.PROTOBUF_PARSE, message, { code: 'PROTOBUF_PARSE', outcome_unknown: true, cause });
}
