import test from 'ava';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../src/ts/errors.js';
import { Leadership } from '../../src/ts/scheduler/leadership.js';

test('retries when the configuration files are half-written', async (t) => {
  const bugs: unknown[] = [];
  const lines: string[] = [];
  await new Promise<void>((resolve) => {
    let tries = 0;
    const leadership = new Leadership({
      rule: { kind: 'elected', key: 'scheduler', lease_ms: 1_000 },
      openLocks: () => {
        tries += 1;
        if (tries === 2) resolve(leadership.close());
        return Promise.reject(new PhxError('CONFIG', 'half of a file'));
      },
      onLead: () => t.fail(),
      onEnd: () => t.fail(),
      logger: lineLogger((_level, line) => lines.push(line)),
      onBug: (error) => bugs.push(error),
    });
  });
  t.deepEqual(bugs, []);
  t.deepEqual(lines, ['cannot elect a leader; retrying reason="half of a file"']);
});
