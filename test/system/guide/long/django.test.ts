/** Runs the commands of the Django guide in a copy of its project. pytest checks that the guide quotes that project. */
import { appendFileSync, cpSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { freePorts } from '../../../../harness/free_ports.js';
import { HAS_PYTHON, PYTHON } from '../../../../harness/python.js';
import { startServer } from '../../../../src/ts/testing.js';
import { openPool, ownPostgres, serialPostgresTest } from '../../../postgres/fixture.js';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';
import { until } from '../../../support/waiting.js';
import { codeOf, pythonBlocksOf } from '../snippets.js';

const PAGE = 'docs/guide/django.md';

serialPostgresTest(
  "the commands of the Django guide book an order and add it up, with the guide's options for tasks",
  async (t) => {
    const [{ url, stop }, postgres, [port]] = await Promise.all([startServer(), ownPostgres(t), freePorts(1)]);
    t.teardown(stop);
    const cwd = scratchFolder(t);
    cpSync('examples/django_shop', cwd, { recursive: true });
    const task_options = pythonBlocksOf(PAGE).filter((code) => code.startsWith('TASKS'));
    appendFileSync(join(cwd, 'shop/settings.py'), task_options.join(''));
    const env = {
      PATH: `${dirname(PYTHON)}:${process.env['PATH']}`,
      PHXQUEUE_URL: url,
      PGHOST: '127.0.0.1',
      PGPORT: String(postgres.port),
      PGUSER: 'postgres',
      PGPASSWORD: postgres.password,
      PGDATABASE: 'postgres',
    };
    const start = (line: string): Run => {
      const command = line.replace(/ &$/, '').replace('runserver', 'runserver 127.0.0.1:8000');
      const run = new Run('sh', ['-c', `exec ${command.replace(':8000', `:${port}`)}`], { cwd, env });
      t.teardown(async () => {
        run.child.kill('SIGTERM');
        await run.ended();
      });
      return run;
    };
    // The tests' environment has the packages of the first line, and test/system/clients/python.test.ts installs the client.
    const lines = codeOf(PAGE, 'sh').join('').trim().split('\n');
    const [, migrate = '', web = '', work = '', order = '', start_total = '', show_total = '', ...rest] = lines;
    t.deepEqual(rest, []);

    await start(migrate).succeeded();
    start(web);
    start(work);
    await until('the web server takes the order', async () => (await start(order).ended()).status === 0, 500);
    const pool = openPool(t, postgres.url());
    await until(
      'the order is booked',
      async () => (await pool.query('select 1 from shop_booking')).rowCount === 1,
      200,
    );
    const [{ result_id }] = (await start(start_total).succeeded()).json;
    const total = async () => (await start(show_total.replace('RESULT_ID', result_id)).succeeded()).json[0];
    await until('the task has ended', async () => !['READY', 'RUNNING'].includes((await total()).status), 200);
    t.deepEqual(await total(), JSON.parse(show_total.split('# ')[1] ?? ''));
  },
  HAS_PYTHON ? undefined : 'Python',
);
