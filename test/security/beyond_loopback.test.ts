/** Runs `phxqueue serve` on addresses other than loopback, inside a network namespace that has no way out. */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { PHXQUEUE, Run, scratchFolder } from '../cli/phxqueue/fixture.js';
import { testWith } from '../deploy/fixture.js';
import { makeCertificates } from '../support/certificates.js';
import { fullTest, IS_FULL } from '../support/tiers.js';
import { assertEventually } from '../support/waiting.js';

const PROBE = 'unshare -rn sh -c "ip link set lo up && ss -V && curl -V && nsenter -V"';
/** Addresses that are reserved for documentation. */
const HOSTS = ['192.0.2.1', '192.0.2.2', '192.0.2.3'] as const;

const fullTestWith: typeof testWith = IS_FULL ? testWith : (_probe, title, run) => fullTest(title, run);

/** Makes a namespace with the addresses of `HOSTS`, and returns functions that run programs in it. */
async function makeNamespace(t: ExecutionContext) {
  const cwd = scratchFolder(t);
  const addresses = HOSTS.map((host) => `ip address add ${host}/32 dev lo`).join('; ');
  const holder = new Run('unshare', ['-rn', 'sh', '-ec', `ip link set lo up; ${addresses}; echo up; exec cat`], {
    input: null,
  });
  const runs = [holder];
  t.teardown(async () => {
    for (const { child } of runs) child.kill('SIGKILL');
    await Promise.all(runs.map((each) => each.ended()));
  });
  await holder.prints('up');
  const run = (...command: string[]): Run => {
    const enter = ['--target', String(holder.child.pid), '--user', '--net', '--preserve-credentials'];
    const started = new Run('nsenter', [...enter, ...command], { cwd });
    runs.push(started);
    return started;
  };
  /** Resolves to the HTTP status. */
  const curl = async (url: string, ...flags: string[]): Promise<number> => {
    const quiet = ['--silent', '--noproxy', '*', '--output', '/dev/null', '--write-out', '%{http_code}'];
    return Number((await run('curl', ...quiet, ...flags, url).ended()).stdout);
  };
  return { cwd, run, curl };
}

const bearer = (file: string): string[] => ['-H', `Authorization: Bearer ${readFileSync(file, 'utf8').trim()}`];

testWith(PROBE, 'a single node beyond loopback needs a key, and listens on no other port', async (t) => {
  const { cwd, run, curl } = await makeNamespace(t);
  await run(PHXQUEUE, 'serve', '--listen', '0.0.0.0:7400', '--behind-tls-proxy').prints('"msg":"ready"');
  const { stdout } = await run('ss', '--no-header', '--listening', '--numeric', '--tcp', '--udp').succeeded();
  t.deepEqual(stdout.match(/\S+:\d+/g), ['0.0.0.0:7400']);
  const data = join(cwd, 'phxqueue-data');
  t.is(statSync(data).mode & 0o777, 0o700);
  for (const host of [HOSTS[0], '127.0.0.1']) {
    for (const path of ['/v1/queues', '/metrics']) t.is(await curl(`http://${host}:7400${path}`), 401);
    await assertEventually(t, () => curl(`http://${host}:7400/readyz`), 200);
    t.is(await curl(`http://${host}:7400/v1/queues`, ...bearer(join(data, 'admin.key'))), 200);
  }
});

fullTestWith(
  PROBE,
  'three nodes beyond loopback need certificates, and exactly one writes the admin key',
  async (t) => {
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
  },
);
