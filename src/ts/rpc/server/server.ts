/**
 * Takes calls: `POST /phxqueue_phxrpc/<service>/<Method>` with a protobuf body; the reply carries the return code in
 * `X-PHXRPC-Result`. Every reply has that header and a Content-Length, refusals too: clients of the original wait for
 * the end of the connection when there is no length.
 */

import { createServer, type Server, type Socket } from 'node:net';
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import type { Logger } from '../../common/logger.js';
import { readSocket } from '../../common/socket_reader.js';
import { ThrottledLogger } from '../../common/throttled_logger.js';
import { assert, PhxError } from '../../errors.js';
import { decode, encode } from '../../protocol/messages.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import { type RpcService, rpcPath } from '../envelope.js';
import { rpc_events } from '../events.js';
import { RPC_LIMITS_DEFAULT, type RpcLimits } from '../limits.js';
import { SpareBuffers } from '../spare_buffers.js';
import { ByteBudget } from './byte_budget.js';
import { Connection, type RpcCaller } from './connection.js';
import { ReplyHeads } from './http/reply_head.js';
import type { RequestHead } from './http/request_head.js';
import {
  NO_CONNECTION_FREE,
  NO_SUCH_EXPECTATION,
  NO_SUCH_METHOD,
  NOT_A_POST,
  OVERLOAD,
  type Refusal,
} from './refusals.js';
import { type ArrivedRequest, RequestReader } from './request_reader.js';
import { TurnLimit } from './turn_limit.js';

/** How often requests and headers that take too long are looked for. */
const OVERDUE_CHECK_MS = 1_000;
/** While it closes: connections on which nothing came for so long are closed. */
const CLOSING_QUIET_MS = 100;

/** What a method answers. The parts of the body are sent one after the other. */
export interface RpcAnswer {
  readonly result: number;
  readonly body: readonly Uint8Array[];
  /** Whether nothing refers to the request's bytes any more, this answer included: later ones may come into the same memory. */
  readonly can_reuse_request?: boolean;
}

/**
 * Runs a call. Rejecting with PhxError PROTOBUF_PARSE answers -22 (the body is not the message), with another PhxError
 * SYS; anything else is a defect.
 */
export type RpcMethod = (body: Uint8Array, caller: RpcCaller) => Promise<RpcAnswer>;

export interface RpcServerOptions {
  readonly host: string;
  /** 0: any free port. */
  readonly port: number;
  readonly service: RpcService;
  readonly methods: Readonly<Record<string, RpcMethod>>;
  readonly limits?: Partial<RpcLimits>;
  /** Answers a body that is too large. Default SIZE_TOO_LARGE. */
  readonly oversize_result?: number;
  readonly logger: Logger;
  /** Receives what must not happen. Default: it is thrown outside of everything and ends the process. */
  readonly onBug?: (error: unknown) => void;
}

/** Counters since the start, and gauges. */
export interface RpcStats {
  readonly connections: number;
  readonly requests_in_work: number;
  readonly buffered_bytes: number;
  readonly requests: number;
  /** Refused for lack of room: connections, requests or bytes. */
  readonly overloads: number;
  readonly oversized: number;
  /** Bytes that are no HTTP, URIs that are none of ours, bodies that are not the message or never came. */
  readonly malformed: number;
}

export class RpcServer {
  readonly #server: Server;
  readonly #limits: RpcLimits;
  readonly #routes: ReadonlyMap<string, RpcMethod>;
  readonly #oversize: Refusal;
  readonly #log: ThrottledLogger;
  readonly #onDefect: (error: unknown) => void;
  readonly #reply_heads: ReplyHeads;
  readonly #budget: ByteBudget;
  readonly #spares = new SpareBuffers();
  readonly #connections = new Map<Connection, RequestReader>();
  readonly #turns: TurnLimit<ArrivedRequest>;
  /** Those of which nothing is read until all that came before has begun. */
  readonly #paused = new Set<Connection>();
  #requests_in_work = 0;
  #requests = 0;
  #overloads = 0;
  #oversized = 0;
  #malformed = 0;
  #draining = false;
  #closing: Promise<void> | null = null;

  private constructor(options: RpcServerOptions) {
    this.#limits = { ...RPC_LIMITS_DEFAULT, ...options.limits };
    const methods = Object.entries({ PHXEcho: echo, ...options.methods });
    this.#routes = new Map(methods.map(([name, method]) => [rpcPath(options.service, name), method]));
    this.#oversize = { status: 200, result: options.oversize_result ?? RetCode.SIZE_TOO_LARGE };
    this.#log = new ThrottledLogger(options.logger);
    this.#onDefect = options.onBug ?? throwOutside;
    const { request_timeout_ms, idle_timeout_ms, connections_max, turn_ms_max, buffered_bytes_max } = this.#limits;
    this.#reply_heads = new ReplyHeads(idle_timeout_ms);
    this.#budget = new ByteBudget(buffered_bytes_max);
    this.#turns = new TurnLimit({
      turn_ms_max,
      begin: (request) => this.#begin(request),
      pause: ({ connection }) => this.#pause(connection),
      resume: () => this.#resume(),
    });
    this.#server = createServer({ noDelay: true, allowHalfOpen: true }, (socket) => this.#onConnection(socket));
    this.#server.maxConnections = 2 * connections_max;
    this.#server.on('drop', () => this.#countOverload('connection'));
    this.#server.once('listening', () => {
      const timer = setInterval(() => this.#checkTimes(), Math.min(OVERDUE_CHECK_MS, request_timeout_ms));
      this.#server.once('close', () => clearInterval(timer));
    });
  }

  /** Starts to serve. Throws PhxError CONFIG if it cannot listen there. */
  static async listen(options: RpcServerOptions): Promise<RpcServer> {
    const server = new RpcServer(options);
    await new Promise<void>((resolve, reject) => {
      server.#server.once('error', (cause) => {
        const where = `${options.host}:${options.port}`;
        reject(new PhxError('CONFIG', `cannot listen on ${where}: ${cause.message}`, { cause }));
      });
      server.#server.listen(options.port, options.host, () => resolve());
    });
    return server;
  }

  /** The port that it listens on. */
  get port(): number {
    const address = this.#server.address();
    assert(address !== null && typeof address === 'object', 'an RPC server listens on a TCP port until it is closed');
    return address.port;
  }

  stats(): RpcStats {
    return {
      connections: this.#connections.size,
      requests_in_work: this.#requests_in_work,
      buffered_bytes: this.#budget.held_bytes,
      requests: this.#requests,
      overloads: this.#overloads,
      oversized: this.#oversized,
      malformed: this.#malformed,
    };
  }

  /** From now on each reply ends its connection: clients leave before anything is closed under what they are sending. */
  drain(): void {
    this.#draining = true;
  }

  /** Resolves to true once no request came for `quiet_ms`, to false if that is not so within `limit_ms`. */
  async quiet(quiet_ms: number, limit_ms: number): Promise<boolean> {
    const until_ms = performance.now() + limit_ms;
    let seen: number;
    do {
      seen = this.#requests;
      await delay(quiet_ms);
      // A process that had no processor for a while hears of the time before it reads what arrived meanwhile.
      await nextTurn();
      await nextTurn();
      if (this.#requests === seen) return true;
    } while (performance.now() < until_ms);
    return false;
  }

  /**
   * Stops accepting, answers what arrived by then or arrives on open connections before they are quiet, then closes them all, after
   * `grace_ms` at the latest.
   */
  close(grace_ms: number): Promise<void> {
    this.#closing ??= grace_ms > 0 ? this.#closeGracefully(grace_ms) : this.#closeNow();
    return this.#closing;
  }

  async #closeGracefully(grace_ms: number): Promise<void> {
    const timer = setTimeout(() => this.#destroyConnections(), grace_ms);
    // Clients take a connection for open before it is accepted here: what is made by now is accepted within a turn.
    await nextTurn();
    await nextTurn();
    const closed = this.#stopListening();
    await this.quiet(Math.min(CLOSING_QUIET_MS, grace_ms), grace_ms);
    // The others end with their next reply.
    for (const [connection, intake] of this.#connections) {
      if (connection.owed === 0 && !intake.is_amid) connection.end();
    }
    await closed;
    clearTimeout(timer);
  }

  async #closeNow(): Promise<void> {
    const closed = this.#stopListening();
    this.#destroyConnections();
    await closed;
  }

  /** Resolves once there is no connection any more. */
  #stopListening(): Promise<unknown> {
    return new Promise((resolve) => this.#server.close(resolve));
  }

  #destroyConnections(): void {
    for (const connection of this.#connections.keys()) connection.destroy();
  }

  #onConnection(socket: Socket): void {
    const connection = new Connection(socket, this.#connections.size >= this.#limits.connections_max, this.#budget);
    const intake = new RequestReader({
      connection,
      limits: this.#limits,
      budget: this.#budget,
      spares: this.#spares,
      oversize: this.#oversize,
      judge: (head) => this.#judge(connection, head),
      onRequest: (request) => this.#turns.take(request),
    });
    this.#connections.set(connection, intake);
    socket.setTimeout(this.#limits.idle_timeout_ms, () => socket.destroy());
    readSocket(socket, (piece) => {
      intake.read(piece);
      connection.checkFlow();
    });
    // What follows is its end.
    socket.on('error', () => undefined);
    socket.once('close', () => {
      this.#connections.delete(connection);
      if (intake.abandon()) this.#countMalformed('a request broke off');
    });
  }

  #checkTimes(): void {
    const now_ms = performance.now();
    for (const intake of this.#connections.values()) intake.checkTime(now_ms);
  }

  /** Those that send nothing are left alone: to pause thousands of them would take longer than the turn may. */
  #pause(connection: Connection): void {
    connection.pause();
    this.#paused.add(connection);
  }

  #resume(): void {
    for (const connection of this.#paused) connection.resume();
    this.#paused.clear();
  }

  /** Why a request is refused by what its head says. */
  #judge(connection: Connection, { method, target, fields, awaits_continue, body_bytes }: RequestHead): Refusal | null {
    this.#requests += 1;
    if (connection.surplus) return NO_CONNECTION_FREE;
    if (!this.#routes.has(target)) return NO_SUCH_METHOD;
    if (method !== 'POST') return NOT_A_POST;
    if (!awaits_continue && fields.has('expect')) return NO_SUCH_EXPECTATION;
    return (body_bytes ?? 0) > this.#limits.body_bytes_max ? this.#oversize : null;
  }

  #begin(request: ArrivedRequest): void {
    // It broke off while it waited for its turn.
    if (request.connection.destroyed) this.#budget.release(request.body.length);
    else if (request.refusal !== null) this.#refuse(request, request.refusal);
    else if (this.#requests_in_work >= this.#limits.requests_max) this.#refuse(request, OVERLOAD);
    else this.#answer(request).catch(this.#onDefect);
  }

  #refuse(request: ArrivedRequest, refusal: Refusal): void {
    if (refusal.result === RetCode.PROPOSE_FAST_REJECT) {
      this.#countOverload(refusal.closes === true ? 'connection' : 'request');
    } else if (refusal.result === this.#oversize.result) {
      this.#oversized += 1;
      this.#log.warn('oversize', {}, `refused a body of more than ${this.#limits.body_bytes_max} bytes`);
    } else {
      this.#countMalformed(
        `refused ${refusal.reason ?? `${request.head.method} ${request.head.target}`}: ${refusal.status}`,
      );
    }
    this.#budget.release(request.body.length);
    this.#reply(request, refusal.status, refusal.result, [], refusal.closes === true);
  }

  async #answer(request: ArrivedRequest): Promise<void> {
    const { head, body, connection } = request;
    const method = this.#routes.get(head.target);
    assert(method !== undefined, 'a call of an unknown method was refused before');
    this.#requests_in_work += 1;
    const began_ms = performance.now();
    try {
      let answer: RpcAnswer;
      try {
        answer = await method(body, connection);
      } catch (error) {
        answer = this.#failure(head.target, error);
      }
      this.#reply(request, 200, answer.result, answer.body, false);
      if (answer.can_reuse_request === true) this.#spares.giveBack(body);
      if (rpc_events.answer.active) {
        const elapsed_ms = performance.now() - began_ms;
        rpc_events.answer.publish({ path: head.target, ret: answer.result, elapsed_ms });
      }
    } finally {
      this.#requests_in_work -= 1;
      this.#budget.release(request.body.length);
    }
  }

  /** What a call that failed is answered with. Throws what is a defect. */
  #failure(target: string, error: unknown): RpcAnswer {
    if (!(error instanceof PhxError)) throw error;
    if (error.code === 'PROTOBUF_PARSE') {
      this.#countMalformed(`${target}: ${error.message}`);
      return { result: TransportResult.BAD_REQUEST, body: [] };
    }
    this.#log.warn('failed', {}, `${target} failed: ${error.code} ${error.message}`);
    return { result: RetCode.SYS, body: [] };
  }

  #reply(
    { connection, head, place }: ArrivedRequest,
    status: number,
    result: number,
    body: readonly Uint8Array[],
    is_last: boolean,
  ): void {
    const closes = is_last || this.#draining || this.#closing !== null || !head.keeps_connection;
    let body_bytes = 0;
    for (const part of body) body_bytes += part.length;
    connection.send(place, {
      head: this.#reply_heads.write(status, result, body_bytes, closes),
      body,
      body_bytes,
      closes,
    });
  }

  #countOverload(what: 'connection' | 'request'): void {
    this.#overloads += 1;
    this.#log.warn('overload', {}, `overload: refused a ${what}`);
  }

  #countMalformed(what: string): void {
    this.#malformed += 1;
    this.#log.warn('malformed', {}, what);
  }
}

/** The method that each service has: sends back the text that it gets. */
async function echo(body: Uint8Array): Promise<RpcAnswer> {
  const { value } = decode('StringValue', body);
  return { result: RetCode.OK, body: value === '' ? [] : [encode('StringValue', { value })] };
}

function throwOutside(error: unknown): void {
  queueMicrotask(() => {
    throw error;
  });
}
