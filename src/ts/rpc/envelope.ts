/**
 * The RPC layer carries protobuf calls over HTTP/1, compatibly with PhxRPC of the C++ original. This file defines the
 * parts that client/ and server/ must agree on: the path of a call, and the header with its return code.
 */

/** The reply header that carries the return code, in lower case for look-ups. */
export const RESULT_HEADER = 'x-phxrpc-result';
/** The same header as the server spells it. */
export const RESULT_HEADER_WRITTEN = 'X-PHXRPC-Result';

/** The reply header that says why a caller is not allowed. The server has then not executed the call. */
export const REFUSAL_HEADER = 'x-phxqueue-refusal';

/** The services that accept calls. */
export type RpcService = 'store' | 'lock' | 'scheduler';

/** Returns the HTTP path of a method. */
export function rpcPath(service: RpcService, method: string): string {
  return `/phxqueue_phxrpc/${service}/${method}`;
}
