/** Runs `phxqueue serve` on addresses other than loopback, inside a network namespace that has no way out. */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { PHXQUEUE } from '../../support/processes.js';
import { assertEventually } from '../../support/waiting.js';
import { testWith } from '../deploy/fixture.js';
import { bearer, HOSTS, makeNamespace, PROBE } from './beyond_loopback_setup.js';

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
