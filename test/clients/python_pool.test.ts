/** Runs the guide to Python's pool, and a pool whose server needs TLS and a key. pytest has the pool's other tests. */
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { dirname, join } from 'node:path';
import { TLSSocket } from 'node:tls';
import test, { type ExecutionContext } from 'ava';
import { parse } from 'yaml';
import { freePorts } from '../../harness/free_ports.js';
import { HAS_PYTHON, PYTHON } from '../../harness/python.js';
import { ServeCluster } from '../../harness/serve_cluster.js';
import { PHXQUEUE, Run, scratchFolder } from '../cli/phxqueue/fixture.js';
import { codeOf, pythonBlocksOf, snippetsOf } from '../guide/snippets.js';
import { open, sharedServer } from '../sdk/client/fixture.js';
import { makeCertificates } from '../support/certificates.js';
import { fullTest } from '../support/tiers.js';
import { until } from '../support/waiting.js';

const PAGE = 'docs/guide/python-worker.md';
const quickTest = HAS_PYTHON ? test.serial : test.serial.skip;
const slowTest = HAS_PYTHON ? fullTest : test.serial.skip;
const url = await sharedServer();

/** Returns a function that starts shell commands beside the module `shop.jobs`. */
function shellWith(t: ExecutionContext, jobs: string, variables: Record<string, string>): (script: string) => Run {
  const cwd = scratchFolder(t);
  mkdirSync(join(cwd, 'shop'));
  writeFileSync(join(cwd, 'shop/jobs.py'), jobs);
  const PATH = [dirname(PYTHON), dirname(PHXQUEUE), process.env['PATH']].join(':');
  return (script) => {
    // With `exec`, the signals of the test reach the pool.
    const run = new Run('sh', ['-ec', script.replace(/^python /m, 'exec python -u ')], {
      cwd,
      env: { PATH, ...variables },
    });
    t.teardown(() => run.child.kill('SIGTERM'));
    return run;
  };
}

quickTest('the pool of the guide bills one order, sends its email, and gives up on the other', async (t) => {
  const [start = '', send = ''] = snippetsOf(PAGE).map(({ code }) => code);
  const shell = shellWith(t, pythonBlocksOf(PAGE).join(''), { PHXQUEUE_URL: url });
  const pool = shell(start.replace('--processes 4', '--processes 1'));
  await pool.prints('emails');
  await shell(send).succeeded();
  await pool.prints('sent to ada@example.com');
  await pool.prints('giving up on {"email": "bob@example.com", "cents": 0}: no positive amount');
  pool.child.kill('SIGTERM');
  t.is((await pool.ended()).status, 0);
});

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

/**
 * Makes a request with the pool's client. The parent then extends a lease for that client, and for one of the application's own,
 * with and without the flags.
 */
const PARENT_PROGRAM = `
import argparse, asyncio, json, sys, phxqueue
from phxqueue._command import add_flags
from phxqueue._handlers import Setup
from phxqueue._pool.files import read_authorities
from phxqueue._pool.loading import default_client
from phxqueue._pool.protocol import PoolOptions
from phxqueue._pool.rescue import Rescue, describe_server
from phxqueue._pool.table import Entry, Kind

def options_of(flags):
    add_flags(parser := argparse.ArgumentParser())
    return PoolOptions(**vars(parser.parse_args(flags)), handlers=[], setup=None)

async def extend(client, options):
    server = json.loads(json.dumps(describe_server(client._settings)))
    rescue = Rescue({"workers": [{"server": 0, "queue": "any"}], "servers": [server]}, options)
    await rescue.extend([Entry(1, 0, 0, 0, 60_000, "request", "id", "receipt", Kind.LEASE)])
    await rescue.close()

given, none = options_of(sys.argv[1:]), options_of([])
of_pool, own = default_client(given, Setup()), phxqueue.Client(given.url, tls=read_authorities(given.ca_file))
of_pool.request("GET", "/")
for client, options in [(of_pool, none), (own, given), (own, none)]:
    asyncio.run(extend(client, options))`;

quickTest("the pool's client and its parent present the client certificate", async (t) => {
  const { ca_file, gateway, client } = await makeCertificates(scratchFolder(t));
  const [ca, cert, key] = [ca_file, gateway.cert_file, gateway.key_file].map((file) => readFileSync(file));
  const has_certificate: boolean[] = [];
  const proxy = createServer({ ca, cert, key, requestCert: true, rejectUnauthorized: false }, (request, response) => {
    has_certificate.push(request.socket instanceof TLSSocket && request.socket.authorized);
    response.end(JSON.stringify({ results: [{ ok: true }] }));
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => proxy.close().closeAllConnections());
  const connection = ['--url', `https://127.0.0.1:${(proxy.address() as AddressInfo).port}`, '--ca-file', ca_file];
  const certificate = ['--client-cert-file', client.cert_file, '--client-key-file', client.key_file];
  await new Run(PYTHON, ['-c', PARENT_PROGRAM, ...connection, ...certificate]).succeeded();
  t.deepEqual(has_certificate, [true, true, true, false]);
});
