// Runs `phxqueue serve` as a single node.
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';
import { until } from '../../../support/waiting.js';

test.serial('the server of startServer lets its caller exit, and then deletes its data', async (t) => {
  const TMPDIR = scratchFolder(t);
  const program = `import { readdirSync } from 'node:fs';
    import { startServer } from 'phxqueue/testing';
    await startServer();
    console.log(JSON.stringify(readdirSync(process.env.TMPDIR)));`;
  const { json } = await new Run('node', ['--input-type=module', '-e', program], { env: { TMPDIR } }).succeeded();
  t.is(json[0].length, 1);
  await until('the data is deleted', () => !existsSync(join(TMPDIR, json[0][0])));
});
