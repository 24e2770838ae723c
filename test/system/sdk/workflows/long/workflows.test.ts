// Runs workflows against a real node.

import test from 'ava';
import { JOURNAL_BYTES_MAX, JOURNAL_ENTRIES_MAX } from '../../../../../src/ts/common/queue_api/api_limits.js';
import { open, range } from '../../../../sdk/client/fixture.js';
import { receiveOne, setUp, url } from '../workflows_setup.js';

test.serial(
  'the largest journal arrives on the stream and over HTTP, and a further step names the limit',
  async (t) => {
    const { queue } = await setUp(t);
    // The name, the quotes and the encoding of an entry count too.
    const value = 'x'.repeat(Math.floor(JOURNAL_BYTES_MAX / JOURNAL_ENTRIES_MAX) - 24);
    let calls = 0;
    for (const transport of ['stream', 'stream', 'http'] as const) {
      const message = await receiveOne((await open(t, url, { transport })).queue(queue.name));
      for (let first = 0; first < JOURNAL_ENTRIES_MAX; first += 500) {
        const steps = range(500).map((n) => message.step.run(String(first + n), () => ++calls && value));
        t.true((await Promise.all(steps)).every((each) => each === value));
      }
      await t.throwsAsync(
        message.step.run('more', () => 1),
        { code: 'workflow_limit', message: /10,?000/ },
      );
      await message.release();
    }
    t.is(calls, JOURNAL_ENTRIES_MAX);
  },
);
