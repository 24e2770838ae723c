import { Gauge, type Registry } from 'prom-client';
import { Credentials, expiryMs } from '../common/net/credentials.js';
import type { ApiTlsSettings, TlsSettings } from '../common/net/tls_settings.js';

/**
 * Registers the time until the certificates in use expire. A gateway has a metric of its own, because its page is
 * appended to that of the store in the same process.
 */
export function tlsMetrics(
  registry: Registry,
  owner: 'server' | 'gateway',
  { tls, api_tls }: { readonly tls?: TlsSettings | undefined; readonly api_tls?: ApiTlsSettings | undefined },
): void {
  new Gauge({
    name: `phxqueue_${owner === 'gateway' ? 'gateway_' : ''}certificate_expiry_seconds`,
    help: 'Time until a certificate expires: the one for mutual TLS (own), the first trusted CA (ca), or the API port’s (api)',
    labelNames: ['certificate'],
    registers: [registry],
    collect() {
      const own = tls && Credentials.of(tls).current;
      const api = api_tls && Credentials.of(api_tls).current;
      for (const [certificate, chain] of Object.entries({ own: own?.chain, ca: own?.authorities, api: api?.chain })) {
        if (chain !== undefined) this.set({ certificate }, Math.floor((expiryMs(chain) - Date.now()) / 1_000));
      }
    },
  });
}
