/** Reaches undici's HTTP/1.1 parser. This relies on the internals of the pinned version, so tests check it. */
import type { Socket } from 'node:net';
import type { Dispatcher } from 'undici';

const CONTINUE = 100;
const PROCESSING = 102;

/** The parts of the parser that read a status. */
export interface Parser {
  readonly ptr: number;
  /** It is 0 until the headers of a reply are complete. */
  readonly statusCode: number;
  readonly llhttp: { llhttp_get_status_code(ptr: number): number };
  execute(chunk: Buffer): void;
  onStatus(text: Buffer): number;
  onHeaderField(name: Buffer): number;
  onHeadersComplete(status: number, is_upgrade: boolean, keeps_alive: boolean): number;
}

/** Calls `adapt` with the parser of each connection that a pool opens. */
export function onParser(pool: Dispatcher, adapt: (parser: Parser, socket: Socket) => void): void {
  pool.on('connect', (_origin, targets) => {
    const socket = fieldOf<Socket>(targets.at(-1), 'socket');
    const parser = fieldOf<Parser>(socket, 'parser');
    if (socket && parser) adapt(parser, socket);
  });
}

/**
 * Makes a parser skip "100 Continue", as RFC 9110, 15.2 requires. undici skips the other interim replies, but closes the
 * connection on this one and has no option for it.
 */
export function skipContinue(parser: Parser): void {
  const judge = parser.onHeadersComplete.bind(parser);
  parser.onHeadersComplete = (status, ...rest) => judge(status === CONTINUE ? PROCESSING : status, ...rest);
}

/** The SDK's bundle of undici has symbols of its own, so only their descriptions are the same everywhere. */
function fieldOf<Value>(owner: object | undefined, description: string): Value | undefined {
  const symbol = Object.getOwnPropertySymbols(owner ?? {}).find((each) => each.description === description);
  return symbol && Object(owner)[symbol];
}
