import test from 'ava';
import { smallest } from '../../../../src/ts/store/shared/smallest.js';
import { fc } from '../../../support/seeded.js';

test('returns the start of the sorted list', (t) => {
  const property = fc.property(fc.array(fc.string(), { maxLength: 60, size: 'max' }), fc.nat(12), (values, count) => {
    t.deepEqual(smallest(values, count), values.toSorted().slice(0, count));
  });
  fc.assert(property);
});
