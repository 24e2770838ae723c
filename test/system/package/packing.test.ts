/** Checks the step with which the pack scripts turn a draft folder into a tarball. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { scratchFolder } from '../../support/folders.js';
import { Run } from '../../support/processes.js';

test('a draft is packed without its prepare script, which npm 10 would run despite --ignore-scripts', async (t) => {
  const draft = scratchFolder(t);
  const manifest = { name: 'draft', version: '1.0.0', scripts: { prepare: 'node missing.mjs', start: 'node .' } };
  writeFileSync(join(draft, 'package.json'), JSON.stringify(manifest));
  const program = `import { pack } from './scripts/pack/packing.mjs'; console.log(pack(...process.argv.slice(1)));`;
  const args = ['--input-type=module', '--eval', program, draft, scratchFolder(t)];
  const tarball = (await new Run(process.execPath, args).succeeded()).stdout.trim();
  const { stdout } = await new Run('tar', ['-xzOf', tarball, 'package/package.json']).succeeded();
  t.deepEqual(JSON.parse(stdout), { ...manifest, scripts: { start: 'node .' } });
});
