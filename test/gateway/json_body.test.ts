import test from 'ava';
import { measureJsonBody, parseJsonBody } from '../../src/ts/gateway/api/encodings/json_body.js';
import { JsonScanner, PieceParser } from '../../src/ts/gateway/api/encodings/json_pieces.js';
import { encodeReply } from '../../src/ts/gateway/api/encodings/json_reply.js';
import { fc } from '../support/seeded.js';

test('the values of a body are counted whatever quotes, escapes and commas its strings hold', (t) => {
  const piece = fc.constantFrom('"', '\\', ',', '[', 'x', 'x'.repeat(31), 'x'.repeat(200));
  const texts = fc.array(fc.string({ unit: piece }), { minLength: 1 });
  const property = fc.property(texts, (list) => {
    const bytes = Buffer.from(JSON.stringify(list));
    t.is(measureJsonBody(bytes, {}), bytes.length + 64 * (list.length - 1));
    const scanner = new JsonScanner(0);
    for (let end = 0; end < bytes.length + 67; end += 67) scanner.scan(bytes.subarray(0, end), false);
    t.deepEqual([scanner.commas, scanner.depth], [list.length - 1, 0]);
  });
  fc.assert(property, { numRuns: 1_000 });
});

test('parsing in pieces accepts and returns the same as JSON.parse', async (t) => {
  const text = fc.string({ unit: fc.constantFrom('"', '\\', ',', ']', '\u0001', 'é', '😀', 'x', 'u'), size: 'medium' });
  const values = fc.anything({
    values: [text, fc.integer(), fc.boolean()],
    key: fc.oneof(text, fc.constant('__proto__')),
  });
  const damage = fc.tuple(
    fc.nat(),
    fc.nat(1),
    fc.constantFrom('', '', ',', '"', '\\', ']', '}', '{', ':', ' '.repeat(40)),
  );
  const property = fc.asyncProperty(values, fc.nat(2), damage, async (value, indent, [place, removed, added]) => {
    const valid = JSON.stringify(value, null, indent);
    const at = place % valid.length;
    for (const json of [valid, valid.slice(0, at) + added + valid.slice(at + removed)]) {
      const bytes = Buffer.from(json);
      const expected = await Promise.resolve(bytes.toString())
        .then(JSON.parse)
        .catch(() => 'invalid');
      const found = await new PieceParser(bytes, JSON.parse, 24).read().catch(() => 'invalid');
      t.is(JSON.stringify(found), JSON.stringify(expected), json);
    }
  });
  await fc.assert(property, { numRuns: 300 });
});

test.serial('a large body and a large reply are converted in pieces', async (t) => {
  const value = {
    messages: [{ body: `x${'😀'.repeat(300_000)}` }, { body: '\u0001'.repeat(300_000), key: undefined }],
    next: null,
  };
  const bytes = Buffer.from(JSON.stringify(value));
  let [longest, counted] = [0, 0];
  const { parse, stringify } = JSON;
  const seen = (text: string): string => {
    longest = Math.max(longest, text.length);
    return text;
  };
  t.teardown(() => Object.assign(JSON, { parse, stringify }));
  Object.assign(JSON, {
    parse: (text: string) => parse(seen(text)),
    stringify: (each: unknown) => seen(stringify(each)),
  });
  t.is(await measureJsonBody(bytes, {}), bytes.length + 2 * 64);
  t.true(stringify(await parseJsonBody(bytes)) === stringify(value));
  t.true(bytes.equals(await encodeReply({ countReply: (more) => (counted += more) }, value)));
  t.is(counted, bytes.length);
  t.true(longest < 400_000);
  const unpaired = Buffer.from(`{"list":["${'x'.repeat(600_000)}\\ud800"]}`);
  await t.throwsAsync(async () => parseJsonBody(unpaired), { message: /list\[0\] must be valid Unicode/ });
  await t.throwsAsync(async () => parseJsonBody(bytes.subarray(0, -1)), { code: 'invalid_json' });
});

test('a body may have exactly 16 levels and 100,000 values', (t) => {
  const nested = (depth: number) => measureJsonBody(Buffer.from('['.repeat(depth) + ']'.repeat(depth)), {});
  const flat = (count: number) => measureJsonBody(Buffer.from(JSON.stringify(Array(count).fill(0))), {});
  t.notThrows(() => [nested(16), flat(100_000)]);
  t.throws(() => nested(17), { code: 'invalid_json' });
  t.throws(() => flat(100_001), { code: 'request_too_large' });
});

test('a body may have escaped surrogate pairs beside null and numbers', async (t) => {
  t.deepEqual(await parseJsonBody(Buffer.from('{"a":["\\ud83d\\ude00",null,1]}')), { a: ['\u{1f600}', null, 1] });
});
