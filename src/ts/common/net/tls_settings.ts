/** The TLS settings of servers and clients. They hold only paths, so they can be sent to threads and processes. */
import { SettingsError } from '../../errors.js';

/** The steps by which a running cluster turns TLS on, in order. */
export const TLS_MODES = ['allow', 'prefer', 'require'] as const;
/** The modes of the API port. It opens no connections, so it has no `prefer`. */
export const API_TLS_MODES = ['off', 'allow', 'require'] as const;

/**
 * With `allow` and `prefer`, a server accepts both plain text and TLS; with `require`, only TLS. It opens its own
 * connections in plain text with `allow`, and otherwise with TLS.
 */
export type TlsMode = (typeof TLS_MODES)[number];

/** The PEM files with which a client or server takes part in mutual TLS. Changed files apply within a second. */
export interface TlsFiles {
  /** The certificate to present, followed by any intermediate certificates. */
  readonly cert_file: string;
  /** The unencrypted private key of the certificate. */
  readonly key_file: string;
  /** The certificates of one or more trusted certificate authorities. */
  readonly ca_file: string;
}

/** Mutual TLS on a server's own ports, and on its connections to other servers. */
export interface TlsSettings extends TlsFiles {
  /** @default 'require' */
  readonly mode?: TlsMode;
  /** The hosts under which the server knows that it is reached. If this is set, a reload checks the certificate's hosts. */
  readonly hosts?: readonly string[];
}

/** TLS on the API port, whose clients present no certificate. */
export interface ApiTlsSettings extends Omit<TlsSettings, 'ca_file'> {
  /** Set if the API port shares the peer port's certificate, so that both ports refuse the same invalid files. */
  readonly ca_file?: string;
}

/** The values of the TLS flags of a server. An empty text counts as unset. */
export interface TlsChoices {
  /** The certificate for the peer port and for calls to stores. The API port uses it too, unless it has its own. */
  readonly tls_cert?: string | undefined;
  readonly tls_key?: string | undefined;
  readonly tls_ca?: string | undefined;
  /** @default 'require' */
  readonly tls_mode?: TlsMode | undefined;
  readonly api_tls_cert?: string | undefined;
  readonly api_tls_key?: string | undefined;
  /** @default 'require', or 'allow' if `tls_mode` accepts plain text */
  readonly api_tls_mode?: (typeof API_TLS_MODES)[number] | undefined;
}

/** The TLS settings of a server with an API port. Undefined means plain text. */
export interface ServerTls {
  readonly tls: TlsSettings | undefined;
  readonly api_tls: ApiTlsSettings | undefined;
}

/** The flags that set `TlsChoices`. */
const FLAGS: Readonly<Record<keyof TlsChoices, string>> = {
  tls_cert: '--tls-cert',
  tls_key: '--tls-key',
  tls_ca: '--tls-ca',
  tls_mode: '--tls-mode',
  api_tls_cert: '--api-tls-cert',
  api_tls_key: '--api-tls-key',
  api_tls_mode: '--api-tls-mode',
};

/** Returns the settings of a port, with the hosts that a reloaded certificate must keep. */
export function servingHosts<T extends ApiTlsSettings>(
  settings: T | undefined,
  hosts: readonly string[],
): T | undefined {
  return settings && { ...settings, hosts };
}

/** Whether a port with these settings accepts only TLS. */
export function refusesPlainText(settings: ApiTlsSettings | undefined): boolean {
  return settings !== undefined && (settings.mode ?? 'require') === 'require';
}

/**
 * Turns the flags into settings, without reading the files. A server without peers needs no certificate authority.
 * Throws PhxError CONFIG, which calls each choice by its entry in `names`.
 */
export function tlsSettingsOf(choices: TlsChoices, has_peers: boolean, names: typeof FLAGS = FLAGS): ServerTls {
  const need = (given: keyof TlsChoices, needed: keyof TlsChoices): void => {
    if (choices[given] && !choices[needed]) throw new SettingsError(`${names[given]} needs ${names[needed]}`);
  };
  for (const given of ['tls_key', 'tls_ca', 'tls_mode'] as const) need(given, 'tls_cert');
  need('tls_cert', 'tls_key');
  if (has_peers) need('tls_cert', 'tls_ca');
  need('api_tls_cert', 'api_tls_key');
  need('api_tls_key', 'api_tls_cert');
  if (choices.api_tls_mode !== 'off' && !choices.tls_cert) need('api_tls_mode', 'api_tls_cert');

  const { tls_cert: cert_file = '', tls_key: key_file = '', tls_ca: ca_file } = choices;
  const mode = choices.tls_mode || 'require';
  const api_mode = choices.api_tls_mode || (mode === 'require' ? 'require' : 'allow');
  const api_files = choices.api_tls_cert
    ? { cert_file: choices.api_tls_cert, key_file: choices.api_tls_key ?? '' }
    : { cert_file, key_file, ...(ca_file && { ca_file }) };
  return {
    tls: ca_file ? { cert_file, key_file, ca_file, mode } : undefined,
    api_tls: api_mode === 'off' || api_files.cert_file === '' ? undefined : { mode: api_mode, ...api_files },
  };
}

/** What a connection speaks. */
export type Protocol = 'rpc' | 'paxos';

/** The names by which a TLS client announces its protocol (ALPN). */
export const ALPN_NAMES: Readonly<Record<Protocol, string>> = { rpc: 'http/1.1', paxos: 'phxqueue-paxos' };
