import test from 'ava';
import { gzip } from '../../../../../src/ts/protocol/compression.js';
import { encode, type Init, type QueueMessage } from '../../../../../src/ts/protocol/messages.js';
import { BODY_BYTES_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { RecordMatcher } from '../../../../../src/ts/store/features/results/master/search/record_matcher.js';
import { TextMatcher } from '../../../../../src/ts/store/features/results/master/search/text_matcher.js';
import { Random } from '../../../../support/random.js';
import { SEED } from '../../../../support/seeded.js';

const has = (content: string, text: string): boolean => new TextMatcher(text).isIn(Buffer.from(content));
const matches = (fields: Init<QueueMessage>, text = 'wanted'): boolean =>
  new RecordMatcher(text).matches(encode('QueueMessage', fields));

test('a text is found exactly if the content has it before or after its encoding as JSON', (t) => {
  const random = new Random(SEED);
  const fold = (text: string): string => text.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
  const escapeUnit = (unit: string): string => {
    const digits = unit.charCodeAt(0).toString(16).padStart(4, '0');
    return `\\u${random.pick([digits, digits.toUpperCase()])}`;
  };
  const write = (each: string): string =>
    random.pick([JSON.stringify(each).slice(1, -1).replace('/', '\\/'), each.split('').map(escapeUnit).join('')]);
  for (let round = 0; round < 2_000; round += 1) {
    const alphabet = [...random.pick(['aAb', 'éÉ€😀', '"\\/n\n', '[{@`<\0'])];
    const draw = (max: number): string[] => Array.from({ length: random.integer(1, max) }, () => random.pick(alphabet));
    const [content, text] = [draw(20), draw(5).join('')];
    const json = content.map(write).join('');
    const expected = [json, content.join('')].some((each) => fold(each).includes(fold(text)));
    t.is(has(json, text), expected, JSON.stringify({ json, text }));
  }
});

test('a text of the greatest length is found', (t) => {
  t.true(has(`${'a'.repeat(999)}b`, `${'A'.repeat(255)}b`));
  t.false(has('a'.repeat(255), 'a'.repeat(256)));
});

test('an invalid escape stands for itself, and no escape reaches beyond the range', (t) => {
  t.true(has('\\u00zz\\q\\"\\', '\\u00zz\\q"\\'));
  t.true(has('\\ud83d\\u0078', 'x'));
  t.false(new TextMatcher('x').isIn(Buffer.from('\\u0078'), 0, 5));
  t.false(new TextMatcher('\n').isIn(Buffer.from('\\n'), 0, 1));
});

test("only the body, the key and the headers' values count, each by itself", (t) => {
  const value = Buffer.from('wanted');
  for (const fields of [{ body: value }, { key: 'wanted' }, { headers: [{ name: 'a' }, { name: 'b', value }] }])
    t.true(matches(fields));
  const headers = [{ name: 'wanted', type: 'wanted' }];
  t.false(matches({ headers, tenant: 'wanted', dedup_id: 'wanted', origin: { queue: 'wanted', reason: 'wanted' } }));
  for (const text of ['wanted', 'wan\x12\x03ted']) t.false(matches({ body: Buffer.from('wan'), key: 'ted' }, text));
  t.false(matches({ body: Buffer.alloc('x'.charCodeAt(0)) }, 'x'), 'the length of a field is not its content');
});

test('a compressed body is searched as plain text, unless it is too large or cannot be decompressed', (t) => {
  const { buffer_type, compress } = gzip();
  const ofSize = (bytes: number) => ({ buffer_type, body: compress(Buffer.alloc(bytes, 'wanted')) });
  t.true(matches(ofSize(BODY_BYTES_MAX)));
  t.false(matches(ofSize(BODY_BYTES_MAX + 1)));
  for (const type of [buffer_type, 7]) t.true(matches({ buffer_type: type, body: Buffer.from('wanted') }));
});
