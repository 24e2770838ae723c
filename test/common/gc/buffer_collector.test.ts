import { execFileSync } from 'node:child_process';
import test from 'ava';

const MODULE = new URL('../../../src/ts/common/gc/buffer_collector.js', import.meta.url);
const PROGRAM = `
  import { getHeapStatistics } from 'node:v8';
  import { countTraffic } from '${MODULE}';
  let peak_mib = 0;
  for (let made = 0; made < 400; made += 1) {
    countTraffic(Buffer.allocUnsafe(512 * 1024).length);
    peak_mib = Math.max(peak_mib, getHeapStatistics().external_memory / 2 ** 20);
  }
  console.log(JSON.stringify(peak_mib));
`;

test('dead buffers are freed before V8 would collect them', (t) => {
  const options = ['--no-concurrent-array-buffer-sweeping', '--max-semi-space-size=8', '--input-type=module'];
  const peak_mib = JSON.parse(String(execFileSync(process.execPath, [...options, '--eval', PROGRAM])));
  t.true(peak_mib < 24, `the buffers reached ${peak_mib} MiB`);
});
