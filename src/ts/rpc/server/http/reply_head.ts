import { node_http } from '../../../common/net/node_http.js';
import { REFUSAL_HEADER, RESULT_HEADER_WRITTEN } from '../../envelope.js';
import type { Reply } from '../connection.js';

/** The interim reply that asks a client to send its body. */
export const CONTINUE: Reply = { head: 'HTTP/1.1 100 Continue\r\n\r\n', body: [], body_bytes: 0, closes: false };

const SECOND_MS = 1_000;

/** Formats the status line and the headers of replies. */
export class ReplyHeads {
  readonly #keep_alive: string;
  #date = '';
  #date_until_ms = 0;

  /** `idle_timeout_ms` is announced to clients in the Keep-Alive header. */
  constructor(idle_timeout_ms: number) {
    this.#keep_alive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(idle_timeout_ms / SECOND_MS)}`;
  }

  /** Returns the head of a reply. `closes` says that the connection closes after it. */
  write(status: number, result: number, body_bytes: number, closes: boolean): string {
    const start = `HTTP/1.1 ${status} ${node_http.STATUS_CODES[status]}\r\n${status === 405 ? 'Allow: POST\r\n' : ''}`;
    const connection = closes ? 'Connection: close' : this.#keep_alive;
    const headers = `${RESULT_HEADER_WRITTEN}: ${result}\r\nContent-Length: ${body_bytes}\r\nDate: ${this.#dateNow()}`;
    return `${start}${headers}\r\n${connection}\r\n\r\n`;
  }

  /** Returns the whole reply to a caller that is not allowed. */
  forbid(result: number, reason: string, closes: boolean): string {
    return this.write(403, result, 0, closes).replace('\r\n', `\r\n${REFUSAL_HEADER}: ${reason}\r\n`);
  }

  /**
   * Returns the Date header's value. It is cached for a second, because formatting it costs more than the other
   * headers.
   */
  #dateNow(): string {
    const now_ms = Date.now();
    if (now_ms >= this.#date_until_ms || now_ms < this.#date_until_ms - SECOND_MS) {
      this.#date = new Date(now_ms).toUTCString();
      this.#date_until_ms = now_ms - (now_ms % SECOND_MS) + SECOND_MS;
    }
    return this.#date;
  }
}
