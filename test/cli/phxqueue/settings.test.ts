import test from 'ava';
import { QUEUE_SETTINGS } from '../../../src/ts/cli/phxqueue/settings.js';
import { DEFAULT_SETTINGS } from '../../../src/ts/protocol/queues/settings.js';

test("the help states the server's default of each setting", (t) => {
  for (const { field, parse, default: shown } of QUEUE_SETTINGS) {
    const actual: unknown = Reflect.get(DEFAULT_SETTINGS, field);
    if (shown === 'none') t.true(actual === 0 || actual === '', field);
    else t.is(parse(shown), actual, field);
  }
});

test('the word none also removes the limits for which the server takes 0', (t) => {
  for (const name of ['concurrency', 'max_attempts']) {
    t.is(QUEUE_SETTINGS.find(({ field }) => field === name)?.parse('none'), 0);
  }
});
