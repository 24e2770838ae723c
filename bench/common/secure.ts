/** The settings of a cluster with mutual TLS, HTTPS and API keys. */
import { execFile } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { PHXQUEUE } from '../../harness/serve_cluster.js';
import { newSecret } from '../../src/ts/protocol/queues/keys.js';
import { withFolder } from './cleanup.js';

/** The environment variables of the nodes, and the options of `connect` with the admin key. */
export interface Security {
  readonly env: Readonly<Record<string, string>>;
  readonly client: { readonly apiKey: string; readonly tls: { readonly ca: Buffer } };
}

/** Calls `use` with new certificates and a new admin key. */
export function withSecurity<T>(use: (security: Security) => Promise<T>): Promise<T> {
  return withFolder(async (dir) => {
    await promisify(execFile)(PHXQUEUE, ['certs', 'init', '--dir', dir]);
    const [apiKey, ca_file] = [newSecret(), join(dir, 'ca.crt')];
    const env = {
      PHXQUEUE_ADMIN_KEY: apiKey,
      PHXQUEUE_TLS_CA: ca_file,
      PHXQUEUE_TLS_CERT: join(dir, 'localhost.crt'),
      PHXQUEUE_TLS_KEY: join(dir, 'localhost.key'),
    };
    return use({ env, client: { apiKey, tls: { ca: await readFile(ca_file) } } });
  });
}
