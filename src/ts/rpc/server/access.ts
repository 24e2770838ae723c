/** Decides which callers may call which methods. docs/operations/tls.md describes the rules. */

import { formatAddress, isLoopback } from '../../common/net/address.js';
import { refusesPlainText } from '../../common/net/tls_settings.js';
import type { RpcService } from '../envelope.js';
import type { RpcServerOptions } from './server.js';

/**
 * The methods that producers, consumers and lock clients need. Every other method, including one that is added later,
 * is refused to a client's certificate and on the plain port for C++ clients.
 */
export const CLIENT_METHODS: Readonly<Record<RpcService, readonly string[]>> = {
  store: ['PHXEcho', 'Add', 'AddMany', 'Get', 'GetMany', 'TakeTokens', 'TakeOver', 'Bury'],
  lock: ['PHXEcho', 'GetString', 'SetString', 'DeleteString', 'GetLockInfo', 'AcquireLock'],
  scheduler: ['PHXEcho', 'GetAddrScale'],
};

/** Logs one warning if other machines can reach a server without a certificate. */
export function warnOfPlainText({ host, port, tls, plain, logger }: RpcServerOptions): void {
  const unprotected = [...(refusesPlainText(tls) ? [] : [{ host, port }]), ...(plain === undefined ? [] : [plain])];
  const addresses = unprotected
    .filter((each) => !isLoopback(each.host))
    .map((each) => formatAddress(each.host, each.port));
  if (addresses.length === 0) return;
  logger.warn(
    { addresses },
    'listening beyond loopback without requiring TLS; anyone who can connect can read messages',
  );
}
