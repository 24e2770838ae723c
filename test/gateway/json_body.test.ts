import test from 'ava';
import { measureJsonBody } from '../../src/ts/gateway/api/json_body.js';
import { fc } from '../support/seeded.js';

test('the values of a body are counted whatever quotes, escapes and commas its strings hold', (t) => {
  const piece = fc.constantFrom('"', '\\', ',', '[', 'x', 'x'.repeat(31), 'x'.repeat(200));
  const texts = fc.array(fc.string({ unit: piece }), { minLength: 1 });
  const property = fc.property(texts, (list) => {
    const bytes = Buffer.from(JSON.stringify(list));
    t.is(measureJsonBody(bytes, {}), bytes.length + 64 * (list.length - 1));
  });
  fc.assert(property, { numRuns: 1_000 });
});
