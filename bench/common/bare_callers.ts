/**
 * Callers of plain Adds that cost next to nothing, as programs in C++ do: each has a connection of its own and writes the same bytes
 * again and again, so that the figures are those of the stores.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { RESULT_HEADER_WRITTEN, rpcPath } from '../../src/ts/rpc/envelope.js';
import { addBody, bytesOf } from '../../src/ts/store_client/add_body.js';
import { NO_CURSOR, TOPIC_ID } from './queues.js';

const HEAD_END = '\r\n\r\n';
const TAKEN = `\r\n${RESULT_HEADER_WRITTEN}: 0\r\n`;

export interface BareAdd {
  readonly queue_id: number;
  readonly items: number;
  readonly payload_bytes: number;
}

export class BareCallers {
  readonly #cluster: LocalCluster;
  readonly #addOf: (caller: number) => BareAdd;
  readonly #callers = new Map<number, BareCaller>();
  /** The store that leads, for all who look for it at the same time. */
  #master: Promise<number> | null = null;

  /** `addOf` says what each caller adds. */
  constructor(cluster: LocalCluster, addOf: (caller: number) => BareAdd) {
    this.#cluster = cluster;
    this.#addOf = addOf;
  }

  /** One Add of a caller; false if no store took it: the next one goes to whoever is the master then. */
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

  /** Null if nobody answers there. */
  async #open(caller: number): Promise<BareCaller | null> {
    this.#master ??= this.#cluster.master().finally(() => {
      this.#master = null;
    });
    const master = this.#cluster.storeAddress(await this.#master);
    const { queue_id, items, payload_bytes } = this.#addOf(caller);
    const item = encode('QItem', {
      buffer: Buffer.alloc(payload_bytes, 'x'),
      consumer_group_ids: NO_CURSOR,
      pub_id: 1,
      meta: { topic_id: TOPIC_ID, handle_id: 1, pub_id: 1, uin: BigInt(caller + 1) },
    });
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

/** One of them, on a socket that connects or is connected. */
export class BareCaller {
  readonly #socket: Socket;
  readonly #request: Uint8Array;
  #reply = '';
  #settle: (taken: boolean) => void = () => undefined;

  constructor(socket: Socket, request: Uint8Array) {
    this.#socket = socket;
    this.#request = request;
    socket.setEncoding('latin1');
    socket.on('data', (piece: string) => this.#onData(piece));
    socket.on('error', () => socket.destroy());
    socket.on('close', () => this.#settle(false));
  }

  /** Sends the request; resolves to whether it was taken. */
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
    this.#settle(head.includes(TAKEN));
  }
}
