import { FrameReader, frameHeader, HANG_UP, HEARTBEAT, LINK_METHODS, LINK_REQUEST_BYTES_MAX } from '../link_frames.js';
import type { Connection } from './connection.js';
import { SingleCaller } from './direct_caller.js';

/** The calls of a client count as gone once this many checks in a row have found no input. */
const SILENT_CHECKS_MAX = 3;

/** One call that has arrived over a link. */
export class LinkCall extends SingleCaller {
  readonly id: number;
  readonly link: ServerLink;

  constructor(link: ServerLink, id: number) {
    super();
    this.link = link;
    this.id = id;
  }

  reserveReply(owner: number, bytes: number): Promise<boolean> {
    return this.link.connection.reserveReply(owner, bytes);
  }
}

/** The server's end of a link. Replies leave in the order in which their calls finish. */
export class ServerLink {
  readonly connection: Connection;
  readonly #onCall: (method: string, body: Uint8Array, call: LinkCall) => void;
  readonly #reader = new FrameReader(LINK_REQUEST_BYTES_MAX, (...frame) => this.#onFrame(...frame));
  readonly #calls = new Map<number, LinkCall>();
  #silent_checks = 0;

  /** `onCall` gets an empty method for a code that this release does not know. It must cause one `reply`. */
  constructor(connection: Connection, onCall: (method: string, body: Uint8Array, call: LinkCall) => void) {
    this.connection = connection;
    this.#onCall = onCall;
    connection.onGone(() => this.#leaveAll());
  }

  get is_idle(): boolean {
    return this.#calls.size === 0;
  }

  read(piece: Buffer): void {
    this.#silent_checks = 0;
    if (!this.#reader.read(piece)) this.connection.destroy();
  }

  /** With `closes_if_idle`, the connection closes after the reply unless another call is in progress. */
  reply({ id }: LinkCall, result: number, body: readonly Uint8Array[], closes_if_idle: boolean): void {
    this.#calls.delete(id);
    this.#send(id, result, body, closes_if_idle && this.is_idle);
  }

  /** Call this once a second. It counts checks instead of time, so that a stall of this process is not a silence. */
  checkSilence(): void {
    this.#silent_checks += 1;
    if (this.#silent_checks >= SILENT_CHECKS_MAX) this.#leaveAll();
  }

  #onFrame(id: number, code: number, body: Uint8Array): void {
    if (code === HEARTBEAT) this.#send(0, HEARTBEAT, [], false);
    else if (code === HANG_UP) this.#calls.get(id)?.leave();
    else if (id === 0 || this.#calls.has(id)) this.connection.destroy();
    else {
      const call = new LinkCall(this, id);
      this.#calls.set(id, call);
      this.#onCall(LINK_METHODS.get(code) ?? '', body, call);
    }
  }

  #send(id: number, code: number, body: readonly Uint8Array[], closes: boolean): void {
    let body_bytes = 0;
    for (const part of body) body_bytes += part.length;
    const head = frameHeader(body_bytes, id, code).toString('latin1');
    this.connection.send(this.connection.reserveSlot(), { head, body, body_bytes, closes });
  }

  #leaveAll(): void {
    for (const call of this.#calls.values()) call.leave();
  }
}
