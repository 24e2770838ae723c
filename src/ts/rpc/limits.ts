/** The resource limits of one RPC server. */
export interface RpcLimits {
  /**
   * The maximum number of connections. A further connection gets PROPOSE_FAST_REJECT, the return code for overload.
   * Beyond twice this number, new connections are closed without a reply.
   */
  readonly connections_max: number;
  /** The maximum number of requests in flight. Further requests get PROPOSE_FAST_REJECT. */
  readonly requests_max: number;
  /** The maximum number of requests in flight on one connection. Further requests get PROPOSE_FAST_REJECT. */
  readonly requests_per_connection_max: number;
  /** The maximum size of a request body. A larger body gets the server's `oversize_result`. */
  readonly body_bytes_max: number;
  /**
   * The total size of request bodies that are arriving or in flight, plus replies that clients have not read yet. A
   * request that would exceed it gets PROPOSE_FAST_REJECT.
   */
  readonly buffered_bytes_max: number;
  /** How long a request may take to arrive, from its first byte to its last. */
  readonly request_timeout_ms: number;
  /** How long a connection may be idle, either between requests or because its client does not read replies. */
  readonly idle_timeout_ms: number;
  /**
   * The time per event loop turn for starting requests. Without this limit, a flood of requests could delay the timers
   * that renew a master's leases.
   */
  readonly turn_ms_max: number;
  /** How long the server reads and discards the body of a refused request, so that the client can read the refusal. */
  readonly discard_ms: number;
}

const MEBIBYTE = 1024 * 1024;

/** The limits that apply unless a server overrides them. */
export const RPC_LIMITS_DEFAULT: RpcLimits = {
  connections_max: 800_000,
  requests_max: 20_480,
  requests_per_connection_max: 64,
  body_bytes_max: 32 * MEBIBYTE,
  buffered_bytes_max: 256 * MEBIBYTE,
  request_timeout_ms: 30_000,
  idle_timeout_ms: 120_000,
  turn_ms_max: 30,
  discard_ms: 2_000,
};

/** The large replies that a server builds and writes at once, in all and for one owner. */
export const LARGE_REPLY_LIMITS = { bytes_max: 32 * MEBIBYTE, owner_bytes_max: 16 * MEBIBYTE };

/** The maximum size of a request's head: its request line and headers. */
export const HEADER_BYTES_MAX = 8 * 1024;
