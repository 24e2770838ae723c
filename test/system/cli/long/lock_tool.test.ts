import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { LockCluster } from '../../../lock/lock_fixture.js';
import { like } from '../../../support/like.js';
import { type Run, tool } from '../lock_tool_setup.js';

test.serial('each method reaches the master of its key', async (t) => {
  // Leader balancing is postponed for an hour. It would briefly leave a Paxos group without a master, and the tool does
  // not wait for a new one.
  const topic = { lock_paxos_master_lease: 5_000, lock_adjust_master_rate_time_interval_s: 3_600 };
  const cluster = await LockCluster.start(t, { replicas: 3, topic });
  const conf = join(cluster.folder, 'client.conf');
  const servers = cluster.addresses.map(({ ip, port }, i) => `[Server${i}]\nIP = ${ip}\nPort = ${port}\n`);
  writeFileSync(conf, `[Server]\nServerCount = 3\n${servers.join('')}`);
  const call = (name: string, ...args: string[]): Promise<Run> =>
    tool('-c', conf, '-f', name, '-t', '1000', '-l', '1', '-k', 'key', ...args);

  like(t, await call('PHXEcho', '-s', 'hello'), { code: 0, output: 'PHXEcho return 0\n{\n  "value": "hello"\n}\n' });
  t.regex((await call('SetString', '-s', 'a value', '-r', '0')).output, /^SetString return 0\n/);
  const got = await call('GetString');
  t.regex(got.output, /^GetString return 0\n/);
  t.regex(got.output, /"version": "1",\n +"value": "a value",\n +"lease_time_ms": "18446744073709551615"/);
  const refused = await call('SetString', '-s', 'another', '-r', '7');
  like(t, refused, { code: 1, errors: 'VERSION_NOT_EQUAL\n' });
  t.regex(refused.output, /^SetString return 10103\n/);
  t.regex((await call('DeleteString')).output, /^DeleteString return 0\n/);
  t.regex((await call('AcquireLock', '-s', 'me', '-r', '0', '-T', '60000')).output, /^AcquireLock return 0\n/);
  const info = await call('GetLockInfo');
  t.regex(info.output, /"version": "3",\n +"client_id": "me",\n +"lease_time_ms": "60000"/);
  like(t, await call('AcquireLock', '-s', 'you', '-r', '3', '-T', '60000'), { code: 1, errors: 'ACQUIRE_LOCK_FAIL\n' });
  t.is((await call('AcquireLock', '-s', 'me', '-r', '3', '-T', '0')).code, 0);
  t.regex((await call('GetLockInfo')).output, /^GetLockInfo return 10104\n/);
});
