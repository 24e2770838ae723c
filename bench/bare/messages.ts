/** The messages have the size of a real Add and its reply. The servers never parse them. */
const HEAD = 'POST /phxqueue_phxrpc/store/Add HTTP/1.1\r\nHost: 127.0.0.1:60000\r\nContent-Length: 00000\r\n\r\n';
/** The encoding overhead of an item. */
const WRAPPING_BYTES = 36;

export const REPLY = Buffer.from('HTTP/1.1 200 OK\r\nX-PHXRPC-Result: 0\r\nContent-Length: 5\r\n\r\n12345');

/** Builds a request as large as an Add of `items` items. */
export function requestOf(items: number, payload_bytes: number): Buffer {
  return Buffer.concat([Buffer.from(HEAD), Buffer.alloc(items * (payload_bytes + WRAPPING_BYTES), 'x')]);
}
