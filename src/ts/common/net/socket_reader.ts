/**
 * Reads accepted sockets into one shared buffer.
 *
 * By default Node.js allocates 64 KiB for every read, which takes a store more CPU time than processing a small
 * request. The `onread` option of `net.connect` avoids that, but accepted sockets have no such option. This file
 * therefore sets the internal fields that `onread` would set, and falls back to 'data' events if a Node.js release
 * lacks them.
 */
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';

/** Large enough that a big request takes only a few reads. */
const SHARED_BYTES = 256 * 1024;
const shared = Buffer.allocUnsafeSlow(SHARED_BYTES);

/** Calls `onBytes` after each read. The bytes are valid only until it returns, so it must copy any that it keeps. */
export function readSocket(socket: Socket, onBytes: (bytes: Buffer) => void): void {
  // A TLS socket allocates only as much as it has decrypted, and may hold decrypted bytes already.
  const shares =
    !(socket instanceof TLSSocket) && readIntoShared(socket, (length) => onBytes(shared.subarray(0, length)));
  if (!shares) socket.on('data', onBytes);
}

/** Switches a socket to the shared buffer. Returns false, with the socket unchanged, if that is not possible. */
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
