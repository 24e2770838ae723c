/**
 * Adapts undici's HTTP/1.1 parser, so that the final status of a reply decides. This relies on the internals of the
 * pinned version, so tests check it.
 */
import type { Socket } from 'node:net';
import type { Dispatcher } from 'undici';
import symbols from 'undici/lib/core/symbols.js';

const CONTINUE = 100;
const SWITCHING_PROTOCOLS = 101;
const PROCESSING = 102;
const FINAL_STATUS_MIN = 200;

/** The parts of the parser that read a status. */
interface Parser {
  readonly ptr: number;
  /** It is 0 until the headers of a reply are complete. */
  readonly statusCode: number;
  readonly llhttp: { llhttp_get_status_code(ptr: number): number };
  execute(chunk: Buffer): void;
  onStatus(text: Buffer): number;
  onHeaderField(name: Buffer): number;
  onHeadersComplete(status: number, is_upgrade: boolean, keeps_alive: boolean): number;
}

/** The status line that had arrived before each error in the headers of a reply. */
const STATUSES = new WeakMap<Error, number>();

/** The final status of a reply whose headers were too long or malformed, or 0 for any other error. */
export function statusBefore(error: Error): number {
  return STATUSES.get(error) ?? 0;
}

/**
 * Makes a pool record statuses for `statusBefore`, and skip "100 Continue", as RFC 9110, 15.2 requires. undici skips the
 * other interim replies, but closes the connection on this one and has no option for it.
 */
export function adaptParsers(pool: Dispatcher): void {
  pool.on('connect', (_origin, targets) => {
    const socket: Socket = Object(targets.at(-1))[symbols.kSocket];
    const parser: Parser | undefined = Object(socket)[symbols.kParser];
    if (parser) adapt(parser, socket);
  });
}

function adapt(parser: Parser, socket: Socket): void {
  /** The status of the reply whose headers are being read, or 0. */
  let pending = 0;
  // Either of these follows the three digits of a status. Before that, llhttp still has the status of the last reply.
  for (const name of ['onStatus', 'onHeaderField'] as const) {
    const read = parser[name].bind(parser);
    parser[name] = (bytes) => {
      // The fields of a trailer come after the headers.
      if (parser.statusCode === 0) pending = parser.llhttp.llhttp_get_status_code(parser.ptr);
      return read(bytes);
    };
  }
  const execute = parser.execute.bind(parser);
  parser.execute = (chunk) => {
    execute(chunk);
    if (socket.errored && pending >= FINAL_STATUS_MIN) STATUSES.set(socket.errored, pending);
  };
  const judge = parser.onHeadersComplete.bind(parser);
  parser.onHeadersComplete = (status, is_upgrade, keeps_alive) => {
    // Headers that are too long have already ended the connection, and their status must stay.
    if (!socket.destroyed) pending = 0;
    if (status === SWITCHING_PROTOCOLS) socket.destroy(new Error('the receiver has switched to another protocol'));
    return judge(status === CONTINUE ? PROCESSING : status, is_upgrade, keeps_alive);
  };
}
