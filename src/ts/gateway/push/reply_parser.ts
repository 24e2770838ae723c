/**
 * Adapts undici's HTTP/1.1 parser, so that the final status of a reply decides. This relies on the internals of the
 * pinned version, so tests check it.
 */
import type { Socket } from 'node:net';
import type { Dispatcher } from 'undici';
import { onParser, type Parser, skipContinue } from '../../common/net/undici_parser.js';

const SWITCHING_PROTOCOLS = 101;
const FINAL_STATUS_MIN = 200;

/** The status line that had arrived before each error in the headers of a reply. */
const STATUSES = new WeakMap<Error, number>();

/** The final status of a reply whose headers were too long or malformed, or 0 for any other error. */
export function statusBefore(error: Error): number {
  return STATUSES.get(error) ?? 0;
}

/** Makes a pool record statuses for `statusBefore`, and skip "100 Continue". */
export function adaptParsers(pool: Dispatcher): void {
  onParser(pool, adapt);
}

function adapt(parser: Parser, socket: Socket): void {
  skipContinue(parser);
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
    return judge(status, is_upgrade, keeps_alive);
  };
}
