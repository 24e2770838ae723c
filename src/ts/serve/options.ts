/** The options of a node, and the checks that need neither the disk nor the network. */
import { resolve } from 'node:path';
import type { Registry } from 'prom-client';
import { type Logger, SILENT_LOGGER } from '../common/diagnostics/logger.js';
import { parseAddress } from '../common/net/address.js';
import {
  refusesPlainText,
  type ServerTls,
  servingHosts,
  type TlsChoices,
  tlsSettingsOf,
} from '../common/net/tls_settings.js';
import { PhxError, SettingsError } from '../errors.js';
import type { KeyOptions } from '../gateway/auth/first_key.js';
import { type ApiProtection, protectApi } from '../gateway/auth/protect_api.js';
import { checkExposure, checkKeysProtect } from '../gateway/process/exposure.js';
import { checkAllowList } from '../gateway/push/address_filter.js';
import { REPLICAS_MAX } from '../paxos/core/member_ids.js';
import { canonicalNodeAddress } from '../protocol/member_list.js';
import { isSiteName, SITE_RULE } from '../protocol/store_list.js';
import { inFlightBytes, machineMemoryBytes } from '../store/host/memory/limits.js';
import type { EngineChoice } from '../wal/open.js';

/** Options of `startNode`. An address is `host:port` or `[IPv6]:port`. */
export interface NodeOptions extends ApiProtection, TlsChoices {
  /** The data folder. It is created if it is missing. */
  readonly data: string;
  /** The address of the HTTP API. Port 0 picks a free port. */
  readonly listen: string;
  /**
   * The address at which the other nodes reach this one.
   * @default the address that the data folder records; a single node has none, and opens no peer port
   */
  readonly self?: string | undefined;
  /**
   * The address on which the peer port listens.
   * @default `self`
   */
  readonly peer_listen?: string | undefined;
  /** The initial members of a new cluster, including `self`. */
  readonly peers?: readonly string[] | undefined;
  /** Nodes of the existing cluster that this node joins. */
  readonly join?: readonly string[] | undefined;
  /**
   * The name of the data centre or availability zone in which the node runs.
   * @default none
   */
  readonly site?: string | undefined;
  /**
   * How long an idle connection to the HTTP API stays open.
   * @default 75000
   */
  readonly keep_alive_ms?: number | undefined;
  /**
   * The memory that the node may use, which limits the state of its queues.
   * @default the limit of the container, or else the memory of the machine
   */
  readonly memory_bytes?: number | undefined;
  /**
   * The disk space for the settled messages of all queues, with their errors and results.
   * @default 256 MiB
   */
  readonly history_bytes?: number | undefined;
  /**
   * The private address ranges and host names to which the node may push.
   * @default none
   */
  readonly push_allow?: readonly string[] | undefined;
  /**
   * Lets `advanceTime` of phxqueue/testing move the wall clock of this process.
   * @default false
   */
  readonly test_clock?: boolean | undefined;
  /** @default 'auto' */
  readonly engine?: EngineChoice | undefined;
  /** @default no logging */
  readonly logger?: Logger | undefined;
  /** @default a new registry */
  readonly registry?: Registry | undefined;
}

/** An address to listen on. */
export interface ListenAddress {
  readonly host: string;
  readonly port: number;
}

/** Checked options. The addresses of nodes are canonical, and `peers` is sorted. */
export interface NodeSettings extends Pick<NodeOptions, 'registry' | 'memory_bytes' | 'history_bytes'>, ServerTls {
  readonly data: string;
  readonly listen: ListenAddress;
  /** The limits of the gateway that differ from its defaults. */
  readonly limits: { readonly keep_alive_ms?: number; readonly in_flight_bytes_max?: number };
  readonly self: string | null;
  readonly peer_listen: ListenAddress | null;
  readonly peers: readonly string[];
  readonly join: readonly string[];
  /** Empty if the node names no site. */
  readonly site: string;
  readonly engine: EngineChoice;
  readonly insecure: boolean;
  readonly test_clock: boolean;
  readonly push_allow: readonly string[];
  readonly keys: KeyOptions;
  /** They are checked again if the data folder turns out to record a peer address. */
  readonly tls_choices: TlsChoices;
  readonly logger: Logger;
}

/** Checks the options and fills in the defaults. Throws PhxError CONFIG. */
export function settingsOf(options: NodeOptions): NodeSettings {
  const { data, engine = 'auto', insecure = false, logger = SILENT_LOGGER, registry, keep_alive_ms } = options;
  if (data === '') refuse('--data must name a folder');
  const listen = listenAddress('--listen', options.listen);
  const self = options.self === undefined ? null : nodeAddress('--self', options.self);
  const peer_listen = options.peer_listen === undefined ? null : listenAddress('--peer-listen', options.peer_listen);
  const peers = (options.peers ?? []).map((peer) => nodeAddress('--peers', peer)).sort();
  const join = (options.join ?? []).map((peer) => nodeAddress('--join', peer));
  const twice = peers.find((peer, index) => peers[index + 1] === peer);
  if (twice !== undefined) refuse(`--peers lists ${twice} twice`);
  if (peers.length > REPLICAS_MAX) refuse(`--peers lists ${peers.length} nodes; a cluster has at most ${REPLICAS_MAX}`);
  if (peers.length > 0 && join.length > 0)
    refuse('use --peers for a new cluster, or --join for an existing one, not both');
  if (self === null && (peers.length > 0 || join.length > 0 || peer_listen !== null)) {
    refuse('--peers, --join and --peer-listen need --self, the address at which the other nodes reach this one');
  }
  if (join.length > 0 && join.every((peer) => peer === self)) refuse('--join must name a node other than --self');
  const { test_clock = false } = options;
  if (test_clock && self !== null) refuse('--test-clock is only for a single node: leave out --self');
  if (peer_listen?.port === 0) refuse('--peer-listen needs a port other than 0');
  const site = options.site ?? '';
  if (site !== '' && !isSiteName(site)) refuse(`--site ${SITE_RULE}`);
  const { push_allow = [], history_bytes } = options;
  if (history_bytes !== undefined && !(Number.isSafeInteger(history_bytes) && history_bytes >= 0)) {
    refuse('--history-bytes must be a whole number of bytes');
  }
  checkAllowList(push_allow);
  const { tls, api_tls } = tlsSettingsOf(options, self !== null);
  const api_port = { host: listen.host, has_tls: refusesPlainText(api_tls), data: resolve(data) };
  const keys = protectApi({ ...options, ...api_port }, '--tls-cert, --behind-tls-proxy or --insecure');
  const hosts = self === null ? [listen.host] : [listenAddress('--self', self).host, listen.host];
  const settings = {
    data: resolve(data),
    listen,
    limits: {
      ...(keep_alive_ms !== undefined && { keep_alive_ms }),
      in_flight_bytes_max: inFlightBytes(options.memory_bytes ?? machineMemoryBytes()),
    },
    self,
    peer_listen,
    peers,
    join,
    site,
    engine,
    insecure,
    test_clock,
    push_allow,
    keys,
    tls: servingHosts(tls, hosts),
    api_tls: servingHosts(api_tls, hosts),
    tls_choices: options,
    logger,
    registry,
    memory_bytes: options.memory_bytes,
    history_bytes,
  };
  checkPorts(settings, self);
  return settings;
}

/** The address on which a node with the peer address `self` listens for its peers. */
export function peerListener({ peer_listen }: NodeSettings, self: string): ListenAddress {
  return peer_listen ?? listenAddress('--self', self);
}

/**
 * Throws PhxError CONFIG if the peer port, whose address is `self`, has incomplete TLS flags, is open to other machines,
 * or bypasses keys.
 */
export function checkPorts(settings: NodeSettings, self: string | null): void {
  if (self === null) return;
  const { insecure, tls_choices, keys } = settings;
  const { tls } = tlsSettingsOf(tls_choices, true);
  const remedy = 'node certificates (see `phxqueue certs init`) with --tls-mode require, or --insecure';
  checkExposure({ host: peerListener(settings, self).host, insecure, tls }, remedy);
  checkKeysProtect(keys, { insecure, tls }, remedy);
}

function nodeAddress(flag: string, text: string): string {
  const problem = `${flag}: "${text}" is not an address that other nodes can connect to, such as db1:7401 or [::1]:7401`;
  return canonicalNodeAddress(text) ?? refuse(problem);
}

function listenAddress(flag: string, text: string): ListenAddress {
  return (
    parseAddress(text) ?? refuse(`${flag}: "${text}" is not a host and a port, such as 127.0.0.1:7400 or [::1]:7400`)
  );
}

/** Throws PhxError CONFIG. */
export function refuse(message: string): never {
  throw new PhxError('CONFIG', message);
}

/** Like `refuse`, for a start that will fail until the operator changes the flags or the data folder. */
export function refuseSettings(message: string): never {
  throw new SettingsError(message);
}
