/** The TLS flags of the commands that run a server. */
import { Option } from 'commander';
import { API_TLS_MODES, TLS_MODES, type TlsChoices } from '../../common/net/tls_settings.js';

/** The values of the flags in `tlsOptions`. */
export interface TlsFlags {
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly tlsCa?: string;
  readonly tlsMode?: TlsChoices['tls_mode'];
  readonly apiTlsCert?: string;
  readonly apiTlsKey?: string;
  readonly apiTlsMode?: TlsChoices['api_tls_mode'];
}

/** Returns the flags. */
export function tlsOptions(): Option[] {
  const mode =
    'Use allow and then prefer to turn TLS on in a running cluster; both accept plain text. The default is require.';
  const api_mode = 'Whether the API port serves HTTP, both, or HTTPS. The default follows --tls-mode.';
  return [
    new Option('--tls-cert <file>', 'The PEM certificate for connections between servers, and for the API port.'),
    new Option('--tls-key <file>', 'The private key of --tls-cert.'),
    new Option('--tls-ca <file>', 'The certificate authorities that sign the certificates of the cluster.'),
    new Option('--tls-mode <mode>', mode).choices(TLS_MODES),
    new Option('--api-tls-cert <file>', 'Another certificate for the API port.'),
    new Option('--api-tls-key <file>', 'The private key of --api-tls-cert.'),
    new Option('--api-tls-mode <mode>', api_mode).choices(API_TLS_MODES),
  ].map((option) => option.helpGroup('TLS:'));
}

/** Returns the values of the flags under the names of the server's options. */
export function tlsChoices(flags: TlsFlags): TlsChoices {
  return {
    tls_cert: flags.tlsCert,
    tls_key: flags.tlsKey,
    tls_ca: flags.tlsCa,
    tls_mode: flags.tlsMode,
    api_tls_cert: flags.apiTlsCert,
    api_tls_key: flags.apiTlsKey,
    api_tls_mode: flags.apiTlsMode,
  };
}
