import type { Logger } from '../../common/diagnostics/logger.js';
import { isLoopback, isSocketPath } from '../../common/net/address.js';
import { refusesPlainText, type TlsSettings } from '../../common/net/tls_settings.js';
import { SettingsError } from '../../errors.js';
import type { Topology } from '../../store_client/queues/connection/connection.js';
import type { ClusterKeys } from '../auth/cluster_keys.js';
import type { KeyOptions } from '../auth/first_key.js';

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
  throw new SettingsError(`${problem}: listen on 127.0.0.1, or use ${remedy}`);
}

/**
 * Throws PhxError CONFIG if a process would turn API keys on although the stores accept plain text. A caller of a
 * store's own port needs no key, and even on loopback that can be any user of the machine.
 */
export function checkKeysProtect(keys: KeyOptions, { insecure, tls }: Omit<Exposure, 'host'>, remedy: string): void {
  if (keys.required !== true || insecure || refusesPlainText(tls)) return;
  const problem =
    "API keys would not protect the queues, because a store's own port accepts callers without a certificate";
  throw new SettingsError(`${problem}: use ${remedy}`);
}

/** Logs one warning once keys are on, unless the stores require certificates. Another node may have turned them on. */
export function warnOfOpenStores(
  keys: ClusterKeys,
  stores: { readonly topology: () => Topology; readonly tls: TlsSettings | undefined },
  logger: Logger,
): void {
  void keys.cache.enabled.then(() => {
    const has_port = stores.topology().stores.some(({ addrs }) => addrs.some(({ ip }) => !isSocketPath(ip)));
    if (!has_port || refusesPlainText(stores.tls)) return;
    logger.warn('API keys are on, but the stores may accept callers without a certificate, who need no key');
  });
}
