import { execFileSync } from 'node:child_process';
import test from 'ava';
import { earlyOptimizationOption } from '../../src/ts/ops/early_optimization.js';

test('the running V8 knows the option that it gets, and an unknown version gets none', (t) => {
  const [name] = earlyOptimizationOption(process.versions.v8)?.split('=') ?? [];
  const known = execFileSync(process.execPath, ['--v8-options'], { encoding: 'utf8' });
  t.true(name === undefined || known.includes(`  ${name} (`));
  t.is(earlyOptimizationOption('99.1.2-node.3'), undefined);
});
