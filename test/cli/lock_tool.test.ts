import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import test from 'ava';
import { LockCluster } from '../lock/lock_fixture.js';
import { fullTest } from '../support/tiers.js';

interface Run {
  readonly code: unknown;
  readonly output: string;
  readonly errors: string;
}

async function tool(...args: readonly string[]): Promise<Run> {
  const child = spawn(process.execPath, [resolve('bin/lock_tool_main'), ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const [output, errors, [code]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  return { code, output, errors };
}

fullTest('each method reaches the master of its key', async (t) => {
  // Leader balancing is postponed for an hour. It would briefly leave a Paxos group without a master, and the tool does
  // not wait for a new one.
  const topic = { lock_paxos_master_lease: 5_000, lock_adjust_master_rate_time_interval_s: 3_600 };
  const cluster = await LockCluster.start(t, { replicas: 3, topic });
  const conf = join(cluster.folder, 'client.conf');
  const servers = cluster.addresses.map(({ ip, port }, i) => `[Server${i}]\nIP = ${ip}\nPort = ${port}\n`);
  writeFileSync(conf, `[Server]\nServerCount = 3\n${servers.join('')}`);
  const call = (name: string, ...args: string[]): Promise<Run> =>
    tool('-c', conf, '-f', name, '-t', '1000', '-l', '1', '-k', 'key', ...args);

  t.like(await call('PHXEcho', '-s', 'hello'), { code: 0, output: 'PHXEcho return 0\n{\n  "value": "hello"\n}\n' });
  t.regex((await call('SetString', '-s', 'a value', '-r', '0')).output, /^SetString return 0\n/);
  const got = await call('GetString');
  t.regex(got.output, /^GetString return 0\n/);
  t.regex(got.output, /"version": "1",\n +"value": "a value",\n +"lease_time_ms": "18446744073709551615"/);
  const refused = await call('SetString', '-s', 'another', '-r', '7');
  t.like(refused, { code: 1, errors: 'VERSION_NOT_EQUAL\n' });
  t.regex(refused.output, /^SetString return 10103\n/);
  t.regex((await call('DeleteString')).output, /^DeleteString return 0\n/);
  t.regex((await call('AcquireLock', '-s', 'me', '-r', '0', '-T', '60000')).output, /^AcquireLock return 0\n/);
  const info = await call('GetLockInfo');
  t.regex(info.output, /"version": "3",\n +"client_id": "me",\n +"lease_time_ms": "60000"/);
  t.like(await call('AcquireLock', '-s', 'you', '-r', '3', '-T', '60000'), { code: 1, errors: 'ACQUIRE_LOCK_FAIL\n' });
  t.is((await call('AcquireLock', '-s', 'me', '-r', '3', '-T', '0')).code, 0);
  t.regex((await call('GetLockInfo')).output, /^GetLockInfo return 10104\n/);
});

test('Upgrade prints the warnings of the client configuration', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 1 });
  const conf = join(cluster.folder, 'client.conf');
  const server = cluster.addresses.map(({ ip, port }) => `IP = ${ip}\nPort = ${port}\n`).join('');
  writeFileSync(conf, `[Server]\nServerCount = 1\n[Server0]\n${server}[Server1]\n${server}`);
  const { code, errors } = await tool('-c', conf, '-f', 'Upgrade', '-t', '1000', '-l', '1', '--dry-run');
  t.is(code, 0, errors);
  t.regex(errors, /^warning: .*Server1/);
});

test('invalid arguments produce a one-line error', async (t) => {
  t.regex((await tool('--help')).output, /^Usage: lock_tool_main /);
  const conf = resolve('etc/lock_client.conf');
  for (const [args, pattern] of [
    [['-f', 'GetString'], /-c\/--conf is required/],
    [['-c', conf, '-f', 'Nothing'], /one of PHXEcho, /],
    [['-c', 'nowhere.conf', '-f', 'GetString'], /nowhere\.conf: no such file/],
    [['-c', conf, '-f', 'GetString', '-r', 'x'], /-r\/--version must be an integer .*, not "x"/],
    [['-c', conf, '-f', 'SetString', '--dry-run'], /apply only to -f Upgrade/],
  ] as const) {
    const { code, errors } = await tool(...args);
    t.is(code, 1);
    t.regex(errors, pattern);
    t.is(errors.trim().split('\n').length, 1);
  }
});
