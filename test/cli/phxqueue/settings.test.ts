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
