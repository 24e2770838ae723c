import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { STARTS } from '../../src/ts/sdk/working/start_queue.js';
import { until } from '../support/waiting.js';

test.beforeEach(() => nextTurn());

test.serial('a handler waits for the microtasks of the one before it, whichever other handler ends', async (t) => {
  const events: string[] = [];
  const first = (): boolean => {
    queueMicrotask(() => events.push('first continues'));
    return true;
  };
  STARTS.add({ start: first });
  STARTS.add({ start: () => events.push('second starts') === 0 });
  STARTS.ended({ start: () => false });
  await until('both have run', () => events.length === 2, 1);
  t.deepEqual(events, ['first continues', 'second starts']);
});

test.serial('a handler does not start inside another one', async (t) => {
  const events: string[] = [];
  const outer = (): boolean => {
    STARTS.add({ start: () => events.push('inner starts') === 0 });
    events.push('outer returns');
    return false;
  };
  STARTS.add({ start: outer });
  await until('both have run', () => events.length === 2, 1);
  t.deepEqual(events, ['outer returns', 'inner starts']);
});
