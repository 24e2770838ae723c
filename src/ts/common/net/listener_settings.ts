import type { TlsSettings } from './tls_settings.js';

/** The address and limits of a server's RPC listener. */
export interface ListenerSettings {
  /** The address by which the other servers know this one. */
  readonly bind_ip: string;
  readonly port: number;
  /**
   * The address to listen on, for clients and for the other replicas. It is usually `bind_ip`. A replica without peers
   * may give the absolute path of a Unix socket, and then opens no TCP port.
   */
  readonly listen_ip: string;
  readonly connections_max: number;
  /** Maximum number of requests in flight. */
  readonly requests_max: number;
  /** How long a connection may stay idle or a request may take to arrive. */
  readonly socket_timeout_ms: number;
  /** Mutual TLS on the server's ports and on its connections to other servers. By default they use plain text. */
  readonly tls?: TlsSettings | undefined;
  /** A second, unencrypted RPC port for C++ clients, which refuses the operator methods. By default there is none. */
  readonly plain?: { readonly host: string; readonly port: number };
}
