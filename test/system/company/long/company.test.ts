/** Tells the company's story, and judges it by the providers' ledger. It needs the shipped programs. */
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test from 'ava';
import pg from 'pg';
import { freePorts } from '../../../../harness/free_ports.js';
import { HAS_GO } from '../../../../harness/go.js';
import { findProgram, POSTGRES, PostgresServer } from '../../../../harness/postgres.js';
import { HAS_PYTHON } from '../../../../harness/python.js';
import { S3_SERVER_NEEDS, S3Server } from '../../../../harness/s3_server.js';
import { releaseBuild } from '../../../compat/release_build.js';
import { scratchFolder } from '../../../support/folders.js';
import { Company, PERIOD_S } from '../company.js';
import { Customers } from '../customers.js';
import { judge } from '../judge.js';
import { Providers } from '../providers.js';
import { OUTPUT, Site } from '../site.js';
import { STAGES } from '../story.js';

const STORY_MS_MAX = 30 * 60_000;
const can_run = HAS_GO && HAS_PYTHON && POSTGRES && findProgram('age-keygen') && S3_SERVER_NEEDS === undefined;

(can_run ? test : test.skip)('a company that follows the manual keeps a right ledger', async (t) => {
  t.timeout(STORY_MS_MAX);
  const [web_port, providers_port = 0, ...ports] = await freePorts(8);
  const machine = (n: number) => ({
    name: `db${n + 1}`,
    listen: `127.0.0.1:${ports[2 * n]}`,
    self: `127.0.0.1:${ports[2 * n + 1]}`,
  });
  const machines = [machine(0), machine(1), machine(2)] as const;
  const web_url = `http://127.0.0.1:${web_port}`;
  const site = new Site(scratchFolder(t), {
    PHXQUEUE_URL: `https://${machines[0].listen}`,
    PROVIDERS_URL: `http://127.0.0.1:${providers_port}`,
    WEB_URL: web_url,
    PORT: String(web_port),
    BILLING_CRON: `*/${PERIOD_S} * * * * *`,
  });
  const [postgres, bucket, previous, current] = await Promise.all([
    PostgresServer.start(),
    S3Server.start(),
    releaseBuild('0.8.0').then((root) => site.install('previous', root)),
    site.install('current', resolve('.')),
  ]);
  site.env['PHXQUEUE_POSTGRES_URL'] = postgres.url();
  const database = new pg.Pool({ connectionString: postgres.url() }).on('error', () => undefined);
  const providers = new Providers();
  await providers.listen(providers_port);
  const customers = new Customers(web_url);
  const company = new Company({ site, providers, customers, database, bucket, machines, previous, current });
  t.teardown(async () => {
    writeFileSync(join(OUTPUT, 'ledger.jsonl'), providers.ledger.map((effect) => JSON.stringify(effect)).join('\n'));
    if (!t.passed) t.log([...site.findings, ...providers.conflicts, `The logs are in ${OUTPUT}.`].join('\n'));
    void customers.stop().catch(() => undefined);
    await Promise.all([site.close(), company.close(), database.end()]);
    providers.close();
    await Promise.all([postgres.close(), bucket.close()]);
  });

  for (const [name, stage] of Object.entries(STAGES)) {
    const start_ms = performance.now();
    providers.stage = name;
    site.note(`== ${name}`);
    await stage(company);
    console.log(`${name}: ${Math.round((performance.now() - start_ms) / 1_000)} s`);
  }

  const records = await company.records();
  writeFileSync(join(OUTPUT, 'records.json'), JSON.stringify(records));
  console.log(`${records.orders.length} orders, ${records.periods.length} periods, ${providers.ledger.length} effects`);
  const leaks = site.leakedKeys().map((name) => `a log has the secret of the key ${name}`);
  t.deepEqual([...judge(providers.ledger, records), ...providers.conflicts, ...site.findings, ...leaks], []);
});
