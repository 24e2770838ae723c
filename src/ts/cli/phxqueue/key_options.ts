/** The options with which a server command turns API keys on. */
import { InvalidArgumentError, Option } from 'commander';
import { readVariable } from '../../common/options/typed_values.js';
import { parseDuration } from '../../common/time/duration.js';
import type { ApiProtection } from '../../gateway/auth/protect_api.js';

/** A shorter time would let an ordinary failover of the catalog's master fail requests. */
const GRACE_MS_MIN = 5_000;

/** The values of the flags that `keyOptions` returns. */
export interface KeyFlags {
  readonly requireKeys?: boolean;
  readonly behindTlsProxy?: boolean;
  readonly catalogGrace?: number;
}

/** Returns the options. */
export function keyOptions(): Option[] {
  return [
    new Option(
      '--require-keys',
      'Turn API keys on permanently for the whole cluster. A --listen address beyond loopback implies this. ' +
        'The first admin key is PHXQUEUE_ADMIN_KEY, or else one node writes it to admin.key in its data folder.',
    ),
    new Option('--behind-tls-proxy', 'Allow plain HTTP because a proxy terminates TLS. Implies --require-keys.'),
    new Option(
      '--catalog-grace <duration>',
      'How long to serve the other stores while store 1 is down, or `forever`. ' +
        'A key that is revoked meanwhile stays valid here for that long. (default: 30s)',
    ).argParser(parseGrace),
  ];
}

function parseGrace(text: string): number {
  const grace_ms = text.toLowerCase() === 'forever' ? Number.POSITIVE_INFINITY : (parseDuration(text) ?? 0);
  if (grace_ms >= GRACE_MS_MIN) return grace_ms;
  throw new InvalidArgumentError('Write a duration of at least 5s, such as 10m, or forever.');
}

/** Converts the flags. The first admin key has no flag, because `ps` would show it. */
export function protectionOf({ requireKeys, behindTlsProxy, catalogGrace }: KeyFlags): ApiProtection {
  return {
    require_keys: requireKeys,
    behind_tls_proxy: behindTlsProxy,
    catalog_grace_ms: catalogGrace,
    admin_key: readVariable('PHXQUEUE_ADMIN_KEY'),
  };
}
