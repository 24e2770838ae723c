import { isLoopback } from '../../common/net/address.js';
import { refusesPlainText, type TlsSettings } from '../../common/net/tls_settings.js';
import { PhxError } from '../../errors.js';

/** The settings that decide who can reach a port. */
export interface Exposure {
  readonly host: string;
  /** Whether the operator accepts that anyone who can reach the port may use it. */
  readonly insecure: boolean;
  /** The port's mutual TLS, which protects it only in the mode `require`. */
  readonly tls?: TlsSettings | undefined;
}

/**
 * Throws PhxError CONFIG if a port would be open to other machines without protection. `remedy` names the settings that
 * prevent or accept that.
 */
export function checkExposure({ host, insecure, tls }: Exposure, remedy: string): void {
  if (insecure || isLoopback(host) || refusesPlainText(tls)) return;
  const problem = `anyone who can reach ${host} could read and delete messages, because the port accepts callers without a certificate`;
  throw new PhxError('CONFIG', `${problem}: listen on 127.0.0.1, or use ${remedy}`);
}
