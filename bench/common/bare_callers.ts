/**
 * Minimal clients for Add requests. Each has its own connection and resends one prebuilt request, so the benchmark
 * measures the stores and not the SDK.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { RESULT_HEADER_WRITTEN, rpcPath } from '../../src/ts/rpc/envelope.js';
import { addBody, bytesOf } from '../../src/ts/store_client/add_body.js';
import { encodeItem, TOPIC_ID } from './queues.js';

const HEAD_END = '\r\n\r\n';
const SUCCESS = `\r\n${RESULT_HEADER_WRITTEN}: 0\r\n`;

/** The content of the Add request that one caller sends. */
interface BareAdd {
  readonly queue_id: number;
  readonly items: number;
  readonly payload_bytes: number;
}

/** A pool of `BareCaller`s that connect to the current master on demand. */
export class BareCallers {
  readonly #cluster: LocalCluster;
  readonly #addOf: (caller: number) => BareAdd;
  readonly #callers = new Map<number, BareCaller>();
  /** The pending lookup of the master, which concurrent callers share. */
  #master: Promise<number> | null = null;

  /** `addOf` returns the request content of each caller. */
  constructor(cluster: LocalCluster, addOf: (caller: number) => BareAdd) {
    this.#cluster = cluster;
    this.#addOf = addOf;
  }

  /** Sends one Add. Resolves to false if it failed; the caller's next Add then reconnects to the current master. */
  async enqueue(caller: number): Promise<boolean> {
    const open = this.#callers.get(caller) ?? (await this.#open(caller));
    if (await open?.add()) return true;
    open?.close();
    this.#callers.delete(caller);
    return false;
  }

  close(): void {
    for (const caller of this.#callers.values()) caller.close();
  }

  /** Resolves to null if the connection fails. */
  async #open(caller: number): Promise<BareCaller | null> {
    this.#master ??= this.#cluster.master().finally(() => {
      this.#master = null;
    });
    const master = this.#cluster.storeAddress(await this.#master);
    const { queue_id, items, payload_bytes } = this.#addOf(caller);
    const item = encodeItem(Buffer.alloc(payload_bytes, 'x'), BigInt(caller + 1));
    const route = { topic_id: TOPIC_ID, store_id: 1, queue_id };
    const all = Array.from({ length: items }, () => item);
    const body = bytesOf(addBody(route, all, master));
    const head = `POST ${rpcPath('store', 'Add')} HTTP/1.1\r\nHost: ${master.ip}:${master.port}\r\nContent-Length: ${body.length}`;
    const socket = connect({ host: master.ip, port: master.port, noDelay: true });
    const connected = await once(socket, 'connect').then(
      () => true,
      () => false,
    );
    if (!connected) return null;
    const opened = new BareCaller(socket, Buffer.concat([Buffer.from(head + HEAD_END), body]));
    this.#callers.set(caller, opened);
    return opened;
  }
}

/** Sends one prebuilt request repeatedly on a socket, which may still be connecting. */
export class BareCaller {
  readonly #socket: Socket;
  readonly #request: Uint8Array;
  #reply = '';
  #settle: (succeeded: boolean) => void = () => undefined;

  constructor(socket: Socket, request: Uint8Array) {
    this.#socket = socket;
    this.#request = request;
    socket.setEncoding('latin1');
    socket.on('data', (piece: string) => this.#onData(piece));
    socket.on('error', () => socket.destroy());
    socket.on('close', () => this.#settle(false));
  }

  /** Sends the request, and resolves to whether it succeeded. */
  add(): Promise<boolean> {
    return new Promise((resolve) => {
      this.#settle = resolve;
      if (this.#socket.destroyed) resolve(false);
      else this.#socket.write(this.#request);
    });
  }

  close(): void {
    this.#socket.destroy();
  }

  #onData(piece: string): void {
    this.#reply += piece;
    const end = this.#reply.indexOf(HEAD_END);
    const head = this.#reply.slice(0, end + HEAD_END.length);
    const [, body_bytes = 0] = /\r\nContent-Length: (\d+)/.exec(head) ?? [];
    if (end < 0 || this.#reply.length < head.length + Number(body_bytes)) return;
    this.#reply = '';
    this.#settle(head.includes(SUCCESS));
  }
}
