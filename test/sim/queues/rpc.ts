/** The simulated RPC network. Requests and replies get lost or delayed, and requests may arrive twice. */
import { PhxError } from '../../../src/ts/errors.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../src/ts/protocol/queues/errors.js';
import { METHOD_ENTRIES, type MethodEntry, QUEUE_METHODS } from '../../../src/ts/protocol/queues/methods.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import type { RpcReply } from '../../../src/ts/rpc/client/call.js';
import type { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { isWrongReplica } from '../../../src/ts/rpc/client/master_client.js';
import type { RpcCaller } from '../../../src/ts/rpc/server/connection.js';
import type { RpcMethod } from '../../../src/ts/rpc/server/server.js';
import type { Topology } from '../../../src/ts/store_client/queues/connection/connection.js';
import type { OwnStore } from '../../../src/ts/store_client/queues/connection/direct_calls.js';
import type { Nemesis } from '../replica/nemesis.js';
import type { World } from '../replica/world.js';

const LATENCY_MEAN_MS = 1;
const TIMEOUT_MS = 5_000;
/** Probability that the caller notices a loss at once, as a reset connection. Otherwise the call times out. */
const RESET_CHANCE = 0.85;
/** Replicas call each other rarely, so their requests are duplicated this many times as often. */
const REPLICA_DUPLICATE_FACTOR = 6;
/** Administrative changes are rare too, and a late copy of one does the most harm. */
const CHANGE_DUPLICATE_CHANCE = 0.3;
const CHANGE_DELAYS_MEAN_MS = [30, 200, 1_000];
/** The successful replies to these methods promise durability. */
const DURABLE_METHODS = new Set(['Send', 'Lease', 'Subscribe', 'Settle']);

/** A client's or a replica's process, as the RPC network sees it. */
export interface Peer {
  readonly name: string;
  /** The id of the replica, or null for a client. */
  readonly replica_id: number | null;
  readonly alive: boolean;
  /** Runs a callback in the process, unless the process has died. */
  deliver(run: () => void): void;
  /** Called when one of the process's requests may take effect at a time that the process cannot know. */
  onDoubt?(): void;
  /** Called when the process sends a request to settle leases. */
  onSettle?(body: Uint8Array): void;
  /** Called before the process receives a reply. `sent_ms` is the time of the request. */
  onReply?(method: string, sent_ms: number, reply: RpcReply): void;
}

/** A process that serves calls. */
export interface Listener extends Peer {
  readonly replica_id: number;
  readonly methods: Readonly<Record<string, RpcMethod>>;
  /** The replica as a gateway in its process calls it. */
  readonly own_store: OwnStore;
}

/** One call in progress. It is also the server's view of the caller. */
class Call implements RpcCaller {
  gone = false;
  readonly #onGone = new Set<() => void>();

  constructor(
    readonly from: Peer,
    readonly to: number,
    readonly method: string,
    readonly body: Uint8Array,
    /** Passes the outcome to the caller. */
    readonly end: (outcome: RpcReply | PhxError) => void,
  ) {}

  onGone(callback: () => void): () => void {
    this.#onGone.add(callback);
    return () => this.#onGone.delete(callback);
  }

  leave(): void {
    this.gone = true;
    for (const callback of [...this.#onGone]) callback();
  }
}

/** Carries the calls of clients and replicas. A call between two replicas also obeys the partitions of the nemesis. */
export class SimRpc {
  /** One replica set, whose replica N listens on port N. Further stores are other names for it. */
  readonly topology: Topology;
  /** Called when the network duplicates a request. */
  onCopy: ((method: string, body: Uint8Array) => void) | undefined;
  readonly #world: World;
  readonly #nemesis: Nemesis;
  readonly #faults: Readonly<Record<'loss' | 'duplicate' | 'delay' | 'delay_mean_ms', number>>;
  readonly #listeners = new Map<number, Listener>();
  /** The calls that a server is working on. */
  readonly #serving = new Map<Call, Listener>();

  constructor(world: World, nemesis: Nemesis, store_ids: readonly number[]) {
    const { machines } = world;
    const random = world.random('rpc');
    const rate = (high: number): number => (random.chance(0.6) ? random.between(0, high) : 0);
    this.#world = world;
    this.#nemesis = nemesis;
    this.#faults = { loss: rate(0.06), duplicate: rate(0.1), delay: rate(0.05), delay_mean_ms: random.pick([30, 400]) };
    const stores = store_ids.map((store_id) => {
      const addrs = machines.map(({ id }) => ({
        ip: store_id === 1 ? 'store' : `store${store_id}`,
        port: id,
        paxos_port: 1,
      }));
      return { store_id, addrs, scale: store_id === 1 ? 100 : 0 };
    });
    this.topology = { topic_id: 1, stores, catalog_store: stores.length > 1 ? 1 : undefined };
  }

  listen(listener: Listener): void {
    this.#listeners.set(listener.replica_id, listener);
  }

  /** Breaks the connections of a process that has died. */
  died(peer: Peer): void {
    for (const [call, listener] of this.#serving) {
      if (listener === peer) {
        this.#serving.delete(call);
        this.#lose(call);
      } else if (call.from === peer) this.#hangUp(call);
    }
  }

  /** Returns the RPC client of a process. */
  clientOf(from: Peer): Pick<RpcClient, 'call'> {
    return {
      call: ({ port }, _service, method, body, { signal, timeout_ms = TIMEOUT_MS } = {}) =>
        new Promise((resolve, reject) => {
          if (!from.alive) return;
          const { timeline } = this.#world;
          const sent_ms = timeline.now_ms;
          let has_ended = false;
          const onAbort = (): void => call.end(new PhxError('ABORTED', 'the call was aborted'));
          const call: Call = new Call(from, port, method, Buffer.from(body), (outcome) =>
            from.deliver(() => {
              if (has_ended) return;
              has_ended = true;
              signal?.removeEventListener('abort', onAbort);
              if (!isConclusive(outcome)) from.onDoubt?.();
              if (outcome instanceof PhxError) {
                this.#hangUp(call);
                reject(outcome);
              } else {
                from.onReply?.(method, sent_ms, outcome);
                resolve(outcome);
              }
            }),
          );
          if (signal?.aborted === true) return onAbort();
          signal?.addEventListener('abort', onAbort);
          timeline.after(timeout_ms, () => {
            if (!has_ended) call.end(new PhxError('RPC_TIMEOUT', 'no reply came in time'));
          });
          this.#send(call);
        }),
    };
  }

  /**
   * Returns a replica as the gateway in its process calls it, or undefined while it is down. `from` stands for that
   * gateway and its client, so it outlives the replica, and then does not know what became of its calls.
   */
  ownStoreOf(from: Peer, replica_id: number): OwnStore | undefined {
    const listener = this.#listeners.get(replica_id);
    if (listener?.alive !== true || !from.alive) return undefined;
    const { own_store } = listener;
    const call: OwnStore['call'] = (method, request, onAnswer) => {
      const { timeline } = this.#world;
      const sent_ms = timeline.now_ms;
      if (method === 'Settle') from.onSettle?.(encode('SettleRequest', request as object));
      const pending = new Call(from, replica_id, method, new Uint8Array(0), () => {
        from.onDoubt?.();
        from.deliver(() => onAnswer(new QueueError('unavailable', 'the node has died', true)));
      });
      const pass: typeof onAnswer = (answer) => {
        if (!this.#serving.delete(pending)) return;
        if (typeof answer === 'number' && !isWrongReplica(answer)) from.onDoubt?.();
        // A client that reacted at once could loop without any time passing.
        timeline.after(LATENCY_MEAN_MS, () => from.deliver(() => onAnswer(answer)));
        if (typeof answer === 'number' || answer instanceof QueueError) return;
        const { response }: MethodEntry = QUEUE_METHODS[method];
        from.onReply?.(method, sent_ms, { result: RetCode.OK, body: encode(response, answer as object) });
        if (!DURABLE_METHODS.has(method)) return;
        this.#world.sometimes(`a gateway calls its own master: ${method}`);
        this.#nemesis.acknowledged();
      };
      this.#serving.set(pending, listener);
      listener.deliver(() => {
        const caller = own_store.call(method, request, pass);
        pending.onGone(() => caller.leave());
      });
      const leave = (): void => {
        from.onDoubt?.();
        this.#hangUp(pending);
      };
      return { leave };
    };
    return { ...own_store, call };
  }

  #send(call: Call): void {
    const world = this.#world;
    const { from, to, method, body } = call;
    if (method === 'Settle') from.onSettle?.(body);
    this.#transmit(call, from.replica_id, to, () => this.#arrive(call));
    const chance = this.#faults.duplicate * (from.replica_id === null ? 1 : REPLICA_DUPLICATE_FACTOR);
    const is_change = METHOD_ENTRIES.get(method)?.kind === 'change';
    if (method === 'Watch' || !world.strikes('rpc', is_change ? CHANGE_DUPLICATE_CHANCE : chance)) return;
    from.onDoubt?.();
    world.sometimes(is_change ? 'an administrative request arrives twice' : 'a request arrives twice');
    const delay_mean_ms = is_change ? world.random('rpc').pick(CHANGE_DELAYS_MEAN_MS) : this.#faults.delay_mean_ms;
    this.onCopy?.(method, body);
    const copy = new Call(from, to, method, body, () => undefined);
    world.timeline.after(world.random('rpc').wait(delay_mean_ms), () => {
      if (!world.healing) this.#arrive(copy);
    });
  }

  /** Moves a request or a reply between two processes, unless it gets lost. */
  #transmit(call: Call, from: number | null, to: number | null, onArrival: () => void): void {
    const world = this.#world;
    const { loss, delay, delay_mean_ms } = this.#faults;
    if (world.strikes('rpc', loss) || (from !== null && to !== null && world.network.isBlocked(from, to))) {
      this.#lose(call);
      return;
    }
    const is_late = world.strikes('rpc', delay);
    world.timeline.after(world.random('rpc').wait(is_late ? delay_mean_ms : LATENCY_MEAN_MS), () => {
      // A request from before the healing must not change a queue that has been drained.
      if (is_late && world.healing) this.#lose(call);
      else onArrival();
    });
  }

  #arrive(call: Call): void {
    const world = this.#world;
    const { from, to, method, body } = call;
    const listener = this.#listeners.get(to);
    if (listener?.alive !== true) {
      call.end(new PhxError('RPC_CONNECT', `replica ${to} refused the connection`));
      return;
    }
    this.#serving.set(call, listener);
    if (!from.alive) this.#hangUp(call);
    listener.deliver(() => {
      listener.methods[method]?.(body, call).then(
        ({ result, body: parts }) => {
          if (!this.#serving.delete(call)) return;
          const reply = { result, body: Buffer.concat(parts) };
          world.trace(`${to} answers ${method} of ${from.name}: ${result}, ${reply.body.length} bytes`);
          this.#transmit(call, to, from.replica_id, () => call.end(reply));
          if (result === RetCode.OK && DURABLE_METHODS.has(method)) this.#nemesis.acknowledged();
        },
        (cause: unknown) => {
          if (listener.alive) world.report(new Error(`${method} failed unexpectedly on replica ${to}`, { cause }));
        },
      );
    });
  }

  #lose(call: Call): void {
    const { timeline, healing } = this.#world;
    const random = this.#world.random('rpc');
    if (!healing && !random.chance(RESET_CHANCE)) return;
    timeline.after(random.wait(LATENCY_MEAN_MS), () => call.end(new PhxError('RPC_IO', 'the connection broke')));
  }

  /** Tells the server that the caller no longer waits. */
  #hangUp(call: Call): void {
    const listener = this.#serving.get(call);
    if (listener !== undefined) this.#world.timeline.after(LATENCY_MEAN_MS, () => listener.deliver(() => call.leave()));
  }
}

/** Whether an outcome proves that its request cannot take effect later. */
function isConclusive(outcome: RpcReply | PhxError): boolean {
  if (outcome instanceof PhxError) return outcome.code === 'RPC_CONNECT';
  return outcome.result === RetCode.OK || outcome.result === RetCode.QUEUE || isWrongReplica(outcome.result);
}
