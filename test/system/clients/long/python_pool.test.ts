/** Runs the guide to Python's pool, and a pool whose server needs TLS and a key. pytest has the pool's other tests. */
import test from 'ava';
import { parse } from 'yaml';
import { freePorts } from '../../../../harness/free_ports.js';
import { HAS_PYTHON } from '../../../../harness/python.js';
import { ServeCluster } from '../../../../harness/serve_cluster.js';
import { open } from '../../../sdk/client/fixture.js';
import { makeCertificates } from '../../../support/certificates.js';
import { scratchFolder } from '../../../support/folders.js';
import { until } from '../../../support/waiting.js';
import { codeOf, pythonBlocksOf } from '../../guide/snippets.js';
import { PAGE, shellWith, url } from '../python_pool_setup.js';

const slowTest = HAS_PYTHON ? test.serial : test.serial.skip;

slowTest("the guide's other commands and its container each start a pool that sends an email", async (t) => {
  const [port] = await freePorts(1);
  const [{ command, args, livenessProbe }] = parse(codeOf(PAGE, 'yaml').join('')).containers;
  const container = [...command, ...args]
    .join(' ')
    .replace(`0.0.0.0:${livenessProbe.httpGet.port}`, `127.0.0.1:${port}`);
  const probe = () =>
    fetch(`http://127.0.0.1:${port}${livenessProbe.httpGet.path}`).then(
      ({ ok }) => ok,
      () => false,
    );
  const shell = shellWith(t, pythonBlocksOf(PAGE).join(''), { PHXQUEUE_URL: url });
  const client = await open(t, url);
  await client.createQueue('orders');
  const emails = await client.createQueue('emails');
  for (const script of [...codeOf(PAGE, 'sh').slice(2), container.replace('--processes=4', '--processes=1')]) {
    const pool = shell(script);
    await emails.send({ to: 'eve@example.com' });
    await pool.prints('sent to eve@example.com');
    if (script.includes('--health-listen')) await until('the probe succeeds', probe);
    pool.child.kill('SIGTERM');
    t.is((await pool.ended()).status, 0, script);
  }
});

slowTest("the parent fails a frozen handler with the key and the authority of that handler's own client", async (t) => {
  const { ca_file, gateway } = await makeCertificates(scratchFolder(t));
  const key = 'ab'.repeat(32);
  const args = ['--require-keys', '--api-tls-cert', gateway.cert_file, '--api-tls-key', gateway.key_file];
  const cluster = await ServeCluster.start({ args, env: { PHXQUEUE_ADMIN_KEY: key } });
  t.teardown(() => cluster.close());
  const jobs = `
import ctypes, ssl, phxqueue
tls = ssl.create_default_context(cafile="${ca_file}")
client = phxqueue.connect("${cluster.url.replace('http:', 'https:')}", tls=tls, api_key="${key}")
client.create_queue("secure", max_attempts=1, lease_ms=3_600_000).send("order", dedup_id="once")
handlers = phxqueue.Handlers(client)

@handlers.on("secure", timeout_ms=1_000, on_dead_letter=lambda error, message: print(error.code, message.body))
def hang(message):
    ctypes.PyDLL(None).sleep(600)`;
  const pool = shellWith(t, jobs, {})('python -m phxqueue work shop.jobs:handlers --kill-after-ms 0');
  await pool.prints('order');
  t.is(pool.stdout.trim(), 'handler_timeout order');
  pool.child.kill('SIGTERM');
  await pool.succeeded();
});
