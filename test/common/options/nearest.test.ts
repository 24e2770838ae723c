import test from 'ava';
import { editDistance, nearestName } from '../../../src/ts/common/options/nearest.js';
import { fc } from '../../support/seeded.js';

test('the distance counts characters inserted, removed and replaced', (t) => {
  t.is(editDistance('kitten', 'sitting'), 3);
  t.is(editDistance('', 'abc'), 3);
  t.is(editDistance('abc', 'abc'), 0);
});

test('the distance is symmetric and no longer than the longer text', (t) => {
  fc.assert(
    fc.property(fc.string({ maxLength: 12 }), fc.string({ maxLength: 12 }), (a, b) => {
      t.is(editDistance(a, b), editDistance(b, a));
      t.true(editDistance(a, b) <= Math.max(a.length, b.length));
    }),
  );
});

test('nearestName ignores letter case, and returns undefined if no name is similar', (t) => {
  const names = ['batch_limit', 'handle_ids', 'topic_id'];
  t.is(nearestName('batch_limits', names), 'batch_limit');
  t.is(nearestName('Topic_ID', names), 'topic_id');
  t.is(nearestName('something_else', names), undefined);
});
