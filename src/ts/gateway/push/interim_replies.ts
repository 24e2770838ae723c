import type { Dispatcher } from 'undici';
import symbols from 'undici/lib/core/symbols.js';

const CONTINUE = 100;
const PROCESSING = 102;

/** The part of undici's HTTP/1.1 parser that judges a status. */
interface Parser {
  onHeadersComplete(status: number, is_upgrade: boolean, keeps_alive: boolean): number;
}

/**
 * Makes a pool skip "100 Continue", as RFC 9110, 15.2 requires. undici skips the other interim replies, but closes the
 * connection on this one and has no option for it. This relies on the internals of the pinned version, so a test
 * checks it.
 */
export function skipContinueReplies(pool: Dispatcher): void {
  pool.on('connect', (_origin, targets) => {
    const socket: unknown = Object(targets.at(-1))[symbols.kSocket];
    const parser: Parser | undefined = Object(socket)[symbols.kParser];
    if (!parser) return;
    const judge = parser.onHeadersComplete.bind(parser);
    parser.onHeadersComplete = (status, is_upgrade, keeps_alive) =>
      judge(status === CONTINUE ? PROCESSING : status, is_upgrade, keeps_alive);
  });
}
