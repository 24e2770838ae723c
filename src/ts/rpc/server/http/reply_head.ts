import { STATUS_CODES } from 'node:http';
import { RESULT_HEADER_WRITTEN } from '../../envelope.js';
import type { Reply } from '../connection.js';

/** Tells a client to send its body. */
export const CONTINUE: Reply = { head: 'HTTP/1.1 100 Continue\r\n\r\n', body: [], body_bytes: 0, closes: false };

const SECOND_MS = 1_000;

/** Writes start lines and headers of replies. */
export class ReplyHeads {
  readonly #keeps: string;
  #date = '';
  #date_until_ms = 0;

  /** `idle_timeout_ms`: how long a connection may rest, for clients to know. */
  constructor(idle_timeout_ms: number) {
    this.#keeps = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(idle_timeout_ms / SECOND_MS)}`;
  }

  /** `closes`: the connection ends after this reply. */
  write(status: number, result: number, body_bytes: number, closes: boolean): string {
    const start = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${status === 405 ? 'Allow: POST\r\n' : ''}`;
    const connection = closes ? 'Connection: close' : this.#keeps;
    const headers = `${RESULT_HEADER_WRITTEN}: ${result}\r\nContent-Length: ${body_bytes}\r\nDate: ${this.#now()}`;
    return `${start}${headers}\r\n${connection}\r\n\r\n`;
  }

  /** It has a resolution of a second, and takes longer to write than the rest. */
  #now(): string {
    const now_ms = Date.now();
    if (now_ms >= this.#date_until_ms || now_ms < this.#date_until_ms - SECOND_MS) {
      this.#date = new Date(now_ms).toUTCString();
      this.#date_until_ms = now_ms - (now_ms % SECOND_MS) + SECOND_MS;
    }
    return this.#date;
  }
}
