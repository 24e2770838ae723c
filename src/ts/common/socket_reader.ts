/**
 * Reads sockets that a server accepted into memory that all of them share. Node.js has that for sockets that a program connects itself
 * (`onread` of `net.connect`), and not for these: by itself it gives every read 64 KiB of new memory, which costs a store more
 * than what it does with a small request. So this sets what `onread` would set. A release of Node.js that has it no more
 * reads as it does by itself.
 */
import type { Socket } from 'node:net';

/** Large requests come in few pieces then. */
const SHARED_BYTES = 256 * 1024;
const shared = Buffer.allocUnsafeSlow(SHARED_BYTES);

/** Hands what arrives to `onBytes`. It is there until that returns: what is to stay has to be copied. */
export function readSocket(socket: Socket, onBytes: (bytes: Buffer) => void): void {
  const shares = readIntoShared(socket, (length) => onBytes(shared.subarray(0, length)));
  if (!shares) socket.on('data', onBytes);
}

/** False, and nothing has changed, if there is no way to do that. */
function readIntoShared(socket: Socket, onRead: (length: number) => void): boolean {
  const handle: unknown = Reflect.get(socket, '_handle');
  if (typeof handle !== 'object' || handle === null) return false;
  const useUserBuffer: unknown = Reflect.get(handle, 'useUserBuffer');
  const symbols = new Map(Object.getOwnPropertySymbols(socket).map((symbol) => [symbol.description, symbol]));
  const [buffer, callback] = [symbols.get('kBuffer'), symbols.get('kBufferCb')];
  if (typeof useUserBuffer !== 'function' || buffer === undefined || callback === undefined) return false;
  Reflect.set(socket, buffer, shared);
  Reflect.set(socket, callback, onRead);
  Reflect.apply(useUserBuffer, handle, [shared]);
  return true;
}
