/** Makes the certificate files of a cluster on loopback. */
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createAuthority, issueCertificate } from '../../src/ts/cli/phxqueue/authority.js';
import type { Role } from '../../src/ts/common/net/credentials.js';
import type { TlsFiles } from '../../src/ts/common/net/tls_settings.js';

const HOSTS = ['localhost', '127.0.0.1', '::1'];
const DAY_MS = 86_400_000;

/** One certificate authority, and a certificate of each role. */
export interface Certificates extends Readonly<Record<Role, TlsFiles>> {
  readonly ca_file: string;
  /** Writes or replaces `NAME.crt` and `NAME.key`. A negative number of days gives an expired certificate. */
  issue(name: string, role: Role, options?: { days?: number; hosts?: readonly string[] }): Promise<TlsFiles>;
}

/** Writes a new authority and its certificates to a folder. */
export async function makeCertificates(dir: string): Promise<Certificates> {
  const authority = await createAuthority(new Date(Date.now() + 100 * DAY_MS));
  const ca_file = join(dir, 'ca.crt');
  await mkdir(dir, { recursive: true });
  await writeFile(ca_file, authority.cert);
  const issue: Certificates['issue'] = async (name, role, { days = 10, hosts = HOSTS } = {}) => {
    const expires = new Date(Date.now() + days * DAY_MS);
    const { cert, key } = await issueCertificate(authority, { name, role, hosts, expires });
    const files = { cert_file: join(dir, `${name}.crt`), key_file: join(dir, `${name}.key`), ca_file };
    await Promise.all([writeFile(files.cert_file, cert), writeFile(files.key_file, key)]);
    return files;
  };
  const named = (role: Role): Promise<TlsFiles> => issue(role, role);
  return { ca_file, node: await named('node'), gateway: await named('gateway'), client: await named('client'), issue };
}
