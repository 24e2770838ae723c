import test from 'ava';
import { like } from './like.js';

for (const [behaviour, actual, expected, passes] of [
  ['ignores extra properties', [{ id: 1, key: 'a' }], [{ id: 1 }], true],
  ['notices a wrong value', [{ id: 2 }], [{ id: 1 }], false],
  ['notices a missing element', [1], [1, 2], false],
  ['notices a duplicate', [{ id: 1 }, { id: 1 }], [{ id: 1 }], false],
  ['notices an extra element of a nested list', { pages: [{ ids: [1, 2] }] }, { pages: [{ ids: [1] }] }, false],
] as const) {
  test(`like ${behaviour}`, async (t) => {
    const attempt = await t.try((inner) => like(inner, actual, expected));
    attempt.discard();
    t.is(attempt.passed, passes);
  });
}
