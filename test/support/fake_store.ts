/** An in-memory store that serves the wire protocol on real sockets, with injectable faults. */
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import {
  type AddRequest,
  type Addr,
  decode,
  encode,
  type GetRequest,
  type QItem,
  type TakeTokensRequest,
} from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { type RpcAnswer, RpcServer } from '../../src/ts/rpc/server/server.js';
import { addMany } from '../../src/ts/store/numbered/add/add_many.js';
import { TEST_TIMEOUT_MS } from './waiting.js';

const HOST = '127.0.0.1';

/**
 * A fault for one Add: an error code, or no reply ("silence"). With `taken` or "taken in silence", the store keeps the
 * items despite the fault.
 */
export type AddFault = { readonly result: number; readonly taken?: boolean } | 'silence' | 'taken in silence';

/** An Add that arrived. */
export interface SeenAdd {
  readonly replica: number;
  readonly request: AddRequest;
}

/** A consumer group's offsets in a queue: `prev` is the last acknowledged item, and `next` the last delivered item. */
interface Cursors {
  prev: bigint;
  next: bigint;
}

/** Several replicas of one store, one of which leads. */
export class FakeStore {
  readonly store_id: number;
  /** Index of the replica that is master, or null if there is no master. */
  master: number | null = 0;
  /** Chooses the fault for an Add at the master, or null for success. */
  addFault: (request: AddRequest) => AddFault | null = () => null;
  /** Replies to Adds are held back until this resolves. */
  add_reply_gate: Promise<unknown> = Promise.resolve();
  /** Code that Gets at the master fail with. */
  get_result: number = RetCode.OK;
  /** Returns the number of rate-limit tokens to grant. If null, the store does not support TakeTokens. */
  tokens: ((wanted: number) => number) | null = null;
  /** Answers the RPC methods of the operator tools: DeadLetters, DropDeadLetter, Replay and ResetFences. */
  operatorAnswer: (replica: number, body: Uint8Array) => RpcAnswer = () => ({ result: RetCode.NO_MASTER, body: [] });
  /** All TakeTokens at the master, in order of arrival. */
  readonly tokens_asked: TakeTokensRequest[] = [];
  tokens_granted = 0;
  /** Whether the store supports AddMany. The C++ original does not. */
  supports_add_many = false;
  /** The number of Adds in each accepted AddMany. */
  readonly many: number[] = [];
  /** All Adds, redirected ones too, in order of arrival. */
  readonly adds: SeenAdd[] = [];
  /** The addresses of all replicas, including stopped ones. */
  readonly addrs: Addr[] = [];
  /** All Gets at the master, in order of arrival. */
  readonly gets: GetRequest[] = [];
  /** Whether an empty long-polling Get is held until its queue has items. */
  holds_idle_gets = false;
  readonly #held = new Set<() => void>();
  /** Whether the store deduplicates by sequence number. */
  sequencing = false;
  /** Whether the store acknowledges delayed items. It never delivers them. The C++ original ignores them. */
  delaying = false;
  /** Cursors by queue, producer and sequence. */
  readonly #sequenced = new Map<string, bigint>();
  readonly #queues = new Map<number, QItem[]>();
  readonly #cursors = new Map<string, Cursors>();
  readonly #watchers = new Set<() => void>();
  readonly #servers: RpcServer[] = [];
  #next_cursor = 1n;

  private constructor(store_id: number) {
    this.store_id = store_id;
  }

  static async start(store_id = 1, replicas = 3): Promise<FakeStore> {
    const store = new FakeStore(store_id);
    for (let replica = 0; replica < replicas; replica += 1) {
      const operate = async (body: Uint8Array): Promise<RpcAnswer> => store.operatorAnswer(replica, body);
      const server = await RpcServer.listen({
        host: HOST,
        port: 0,
        service: 'store',
        methods: {
          Add: (body) => store.#add(replica, body),
          AddMany: (body) => store.#addMany(replica, body),
          Get: (body) => store.#get(replica, body),
          TakeTokens: (body) => store.#takeTokens(replica, body),
          DeadLetters: operate,
          DropDeadLetter: operate,
          Replay: operate,
          ResetFences: operate,
        },
        logger: SILENT_LOGGER,
      });
      store.#servers.push(server);
      store.addrs.push({ ip: HOST, port: server.port, paxos_port: 10 * store_id + replica });
    }
    return store;
  }

  /** Closes one replica's server and its connections. */
  async stopReplica(replica: number): Promise<void> {
    await this.#servers[replica]?.close(0);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#servers.map((server) => server.close(0)));
  }

  /** The items of a queue in order, with their cursors. */
  items(queue_id: number): readonly QItem[] {
    return this.#queues.get(queue_id) ?? [];
  }

  /** Texts of a queue's items in order. */
  texts(queue_id: number): string[] {
    return this.items(queue_id).map(({ buffer }) => Buffer.from(buffer).toString());
  }

  /** How many items of a queue a consumer group has acknowledged. */
  acknowledged(queue_id: number, consumer_group_id = 1): number {
    const prev = this.#cursors.get(`${consumer_group_id}/${queue_id}`)?.prev ?? 0n;
    return this.items(queue_id).filter(({ cursor_id }) => cursor_id <= prev).length;
  }

  /** Resolves when the condition holds. It is checked after each request. */
  async until(condition: () => boolean, what: string): Promise<void> {
    if (condition()) return;
    await new Promise<void>((resolve, reject) => {
      const timer = setTimeout(() => {
        this.#watchers.delete(check);
        reject(new Error(`timed out after ${TEST_TIMEOUT_MS} ms waiting for: ${what}`));
      }, TEST_TIMEOUT_MS);
      const check = (): void => {
        if (!condition()) return;
        clearTimeout(timer);
        this.#watchers.delete(check);
        resolve();
      };
      this.#watchers.add(check);
    });
  }

  /** Simulates a new master: forgets unacknowledged deliveries, and any acknowledgements after `prev`. */
  rewind(queue_id: number, prev?: bigint): void {
    const cursors = this.#cursors.get(`1/${queue_id}`);
    if (cursors === undefined) return;
    cursors.prev = prev ?? cursors.prev;
    cursors.next = cursors.prev;
  }

  /** Puts items into a queue as a producer would. */
  put(queue_id: number, items: readonly QItem[]): bigint {
    const first = this.#next_cursor;
    const queue = this.#queues.get(queue_id) ?? [];
    this.#queues.set(queue_id, queue);
    for (const item of items) {
      queue.push({ ...item, cursor_id: this.#next_cursor });
      this.#next_cursor += 1n;
    }
    for (const wake of this.#held) wake();
    return first;
  }

  #add(replica: number, body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('AddRequest', Uint8Array.from(body));
    this.adds.push({ replica, request });
    const reply = this.#refusal(replica) ?? this.#take(request);
    this.#changed();
    return reply === null ? new Promise(() => undefined) : this.add_reply_gate.then(() => reply);
  }

  async #addMany(replica: number, body: Uint8Array): Promise<RpcAnswer> {
    if (!this.supports_add_many) return answer(RetCode.SYS, new Uint8Array());
    this.many.push(decode('AddManyRequest', body).adds.length);
    return addMany(body, (add) => this.#add(replica, add));
  }

  /** Stores the items or applies the injected fault. Returns null if there is to be no reply. */
  #take(request: AddRequest): RpcAnswer | null {
    const fault = this.addFault(request) ?? { result: RetCode.OK, taken: true };
    if (fault === 'silence') return null;
    const taken = fault === 'taken in silence' || fault.taken === true;
    const cursors = taken ? this.#put(request) : [];
    if (fault === 'taken in silence') return null;
    const [cursor_id] = cursors;
    const cursor_runs = this.sequencing ? cursors.map((cursor) => ({ first_cursor_id: cursor, items: 1 })) : [];
    const response = { cursor_id, redirect_addr: {}, cursor_runs, sequenced: this.sequencing };
    if (this.delaying) Object.assign(response, { delayed_items: request.delayed_items.length });
    return answer(fault.result, encode('AddResponse', response));
  }

  /** Puts the items of a request into its queue, and returns their cursors. */
  #put({ queue_id, items, producer_id, sequence_runs }: AddRequest): bigint[] {
    const sequences = sequence_runs.flatMap((run) =>
      Array.from({ length: run.items }, (_, i) => run.first + BigInt(i)),
    );
    return items.map((item, position) => {
      const key = `${queue_id}/${producer_id}/${sequences[position]}`;
      const known = this.sequencing ? this.#sequenced.get(key) : undefined;
      const cursor = known ?? this.put(queue_id, [item]);
      this.#sequenced.set(key, cursor);
      return cursor;
    });
  }

  async #get(replica: number, body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('GetRequest', body);
    const refusal = this.#refusal(replica);
    if (refusal !== null) return refusal;
    this.gets.push(request);
    if (this.get_result !== RetCode.OK) {
      this.#changed();
      return answer(this.get_result, encode('GetResponse', { redirect_addr: {} }));
    }
    return this.#deliver(request);
  }

  async #deliver(request: GetRequest): Promise<RpcAnswer> {
    const cursors = this.#acknowledge(request);
    const mask = 1n << BigInt(request.consumer_group_id - 1);
    const items = this.items(request.queue_id)
      .filter(({ cursor_id, consumer_group_ids }) => cursor_id > cursors.next && (consumer_group_ids & mask) !== 0n)
      .filter((item) => request.atime === 0n || item.atime * 1000n + BigInt(item.atime_ms) <= newestMs(request))
      .slice(0, Math.max(0, request.limit));
    cursors.next = items.at(-1)?.cursor_id ?? cursors.next;
    this.#changed();
    if (items.length === 0 && request.wait_ms > 0 && this.holds_idle_gets) {
      await new Promise<void>((resolve) => this.#held.add(resolve));
      return this.#deliver(request);
    }
    const { prev, next } = cursors;
    const response = { items, prev_cursor_id: prev, next_cursor_id: next, redirect_addr: {} };
    return answer(RetCode.OK, encode('GetResponse', response));
  }

  async #takeTokens(replica: number, body: Uint8Array): Promise<RpcAnswer> {
    if (this.tokens === null) return answer(RetCode.SYS, new Uint8Array());
    const refusal = this.#refusal(replica);
    if (refusal !== null) return refusal;
    const request = decode('TakeTokensRequest', body);
    this.tokens_asked.push(request);
    const granted = this.tokens(request.wanted);
    this.tokens_granted += granted;
    const wait_ms = granted < request.wanted ? 1 : 0;
    return answer(RetCode.OK, encode('TakeTokensResponse', { granted, wait_ms, redirect_addr: {} }));
  }

  /**
   * Applies a Get's acknowledgement. If its cursors do not match, delivery restarts after the last acknowledged item.
   */
  #acknowledge({ consumer_group_id, queue_id, prev_cursor_id, next_cursor_id }: GetRequest): Cursors {
    const key = `${consumer_group_id}/${queue_id}`;
    const cursors = this.#cursors.get(key) ?? { prev: 0n, next: 0n };
    this.#cursors.set(key, cursors);
    if (next_cursor_id !== cursors.next || prev_cursor_id > next_cursor_id) cursors.next = cursors.prev;
    else if (prev_cursor_id > cursors.prev) cursors.prev = prev_cursor_id;
    return cursors;
  }

  #refusal(replica: number): RpcAnswer | null {
    if (this.master === null) return answer(RetCode.NO_MASTER, encode('AddResponse', { redirect_addr: {} }));
    if (this.master === replica) return null;
    return answer(RetCode.NOT_MASTER, encode('AddResponse', { redirect_addr: this.addrs[this.master] ?? {} }));
  }

  #changed(): void {
    for (const check of [...this.#watchers]) check();
  }
}

function newestMs({ atime, atime_ms }: GetRequest): bigint {
  return atime * 1000n + BigInt(atime_ms);
}

function answer(result: number, body: Uint8Array): RpcAnswer {
  return { result, body: [body] };
}
