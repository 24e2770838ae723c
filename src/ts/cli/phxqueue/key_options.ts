/** The options with which a server command turns API keys on. */
import { Option } from 'commander';
import { readVariable } from '../../common/typed_values.js';
import type { ApiProtection } from '../../gateway/auth/protect_api.js';

/** The values of the flags that `keyOptions` returns. */
export interface KeyFlags {
  readonly requireKeys?: boolean;
  readonly behindTlsProxy?: boolean;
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
  ];
}

/** Converts the flags. The first admin key has no flag, because `ps` would show it. */
export function protectionOf({ requireKeys, behindTlsProxy }: KeyFlags): ApiProtection {
  return { require_keys: requireKeys, behind_tls_proxy: behindTlsProxy, admin_key: readVariable('PHXQUEUE_ADMIN_KEY') };
}
