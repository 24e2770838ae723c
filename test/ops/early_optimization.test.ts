import { execFileSync } from 'node:child_process';
import test from 'ava';
import { optimizationOption } from '../../src/ts/ops/early_optimization.js';

test('the running V8 has the option that it gets, with that default, and an unknown version gets none', (t) => {
  const option = optimizationOption(process.versions.v8);
  const known = execFileSync(process.execPath, ['--v8-options'], { encoding: 'utf8' });
  t.true(option === undefined || known.includes(`default: ${option.name}=${option.usual}\n`));
  t.is(optimizationOption('99.1.2-node.3'), undefined);
});
