/** Runs `phxqueue serve` on addresses other than loopback, inside a network namespace that has no way out. */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { makeCertificates } from '../../../support/certificates.js';
import { PHXQUEUE, type Run } from '../../../support/processes.js';
import { testWith } from '../../deploy/fixture.js';
import { bearer, HOSTS, makeNamespace, PROBE } from '../beyond_loopback_setup.js';

testWith(PROBE, 'three nodes beyond loopback need certificates, and exactly one writes the admin key', async (t) => {
  const { cwd, run, curl } = await makeNamespace(t);
  const peers = HOSTS.map((host) => `${host}:7401`).join();
  const serve = (host: string, ...flags: string[]): Run =>
    run(PHXQUEUE, 'serve', '--data', host, '--peers', peers, '--self', `${host}:7401`, ...flags);
  t.regex((await serve(HOSTS[0]).ended()).stderr, /anyone who can reach 192\.0\.2\.1.*--insecure/);

  const { issue, ca_file } = await makeCertificates(cwd);
  const nodes: Run[] = [];
  for (const host of HOSTS) {
    const { cert_file, key_file } = await issue(host, 'node', { hosts: [host] });
    nodes.push(
      serve(host, '--listen', `${host}:7400`, '--tls-cert', cert_file, '--tls-key', key_file, '--tls-ca', ca_file),
    );
  }
  await Promise.all(nodes.map((node) => node.prints('"msg":"ready"')));
  const files = HOSTS.flatMap((host) => ['admin.key', 'admin.key.pending'].map((name) => join(cwd, host, name)));
  const [file = '', ...others] = files.filter((path) => existsSync(path));
  t.deepEqual(others, []);
  t.regex(file, /admin\.key$/);
  t.is(statSync(file).mode & 0o777, 0o600);
  for (const host of HOSTS) {
    const url = `https://${host}:7400/v1/queues`;
    t.is(await curl(url, '--cacert', ca_file), 401);
    t.is(await curl(url, '--cacert', ca_file, ...bearer(file)), 200);
    t.is(await curl(url.replace('https', 'http'), ...bearer(file)), 400);
  }

  const access = ['--url', `https://${HOSTS[1]}:7400`, '--ca-file', ca_file, '--api-key-file', file];
  const [{ keys }] = (await run(PHXQUEUE, 'key', 'list', '--json', ...access).succeeded()).json;
  t.is(keys.length, 1);
  const secret = readFileSync(file, 'utf8').trim();
  for (const { stdout, stderr } of nodes) t.false(`${stdout}${stderr}`.includes(secret));
});
