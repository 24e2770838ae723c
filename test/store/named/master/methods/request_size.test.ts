/** The limits on an encoded request, which apply before it is decoded. */
import test from 'ava';
import { encode } from '../../../../../src/ts/protocol/messages.js';
import { ACK_SENDS_MAX, BATCH_BYTES_MAX, BATCH_MESSAGES_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import type { QueueMethod } from '../../../../../src/ts/protocol/queues/methods.js';
import { checkRequestSize } from '../../../../../src/ts/store/delivery/request_size.js';

const REQUEST_BYTES_MAX = 128 * 1024;
const LARGE_TEXT = 'x'.repeat(REQUEST_BYTES_MAX);
const LARGE = Buffer.from(LARGE_TEXT);
const TOO_LARGE = { message: /^a request may have/ };

/** Protobuf reads concatenated encodings as one message. */
const joined = (...parts: Uint8Array[]) => Buffer.concat(parts);
const repeated = (part: Uint8Array, count: number) => Buffer.alloc(count * part.length, part);
/** A field of text takes four bytes besides a content of this size. */
const textField = (bytes: number) => encode('QueueRequest', { name: 'x'.repeat(bytes - 4) });
const LARGE_MESSAGE = encode('SendRequest', { messages: [{ body: LARGE }] });
const LARGE_SENDS = encode('SettleRequest', { send_counts: [1], sends: [{ record: LARGE }] });
const LARGE_VALUE = encode('StepRequest', { value: LARGE_TEXT });

const LIMITS: Record<string, [QueueMethod, build: (count: number) => Uint8Array, max: number]> = {
  'bytes of a request without messages': ['CreateQueue', textField, REQUEST_BYTES_MAX],
  'bytes of a send besides its messages': [
    'Send',
    (bytes) => joined(LARGE_MESSAGE, encode('SendRequest', { source: 'x'.repeat(bytes - 4) })),
    REQUEST_BYTES_MAX,
  ],
  'messages of a send': [
    'Send',
    (count) => joined(LARGE_MESSAGE, repeated(encode('SendRequest', { messages: [{}] }), count - 1)),
    BATCH_MESSAGES_MAX,
  ],
  'messages of acks': [
    'Settle',
    (count) => joined(LARGE_SENDS, repeated(encode('SettleRequest', { sends: [{}] }), count - 1)),
    BATCH_MESSAGES_MAX * ACK_SENDS_MAX,
  ],
  'results of acks': [
    'Settle',
    (count) => encode('SettleRequest', { settlement: { results: Array(count).fill(LARGE.subarray(0, 200)) } }),
    BATCH_MESSAGES_MAX,
  ],
  'pending steps of a workflow': [
    'RecordStep',
    (count) => joined(LARGE_VALUE, repeated(encode('StepRequest', { pending: [{}] }), count)),
    BATCH_MESSAGES_MAX,
  ],
};

for (const [what, [method, build, max]] of Object.entries(LIMITS)) {
  test(`the ${what} are limited to ${max}`, (t) => {
    t.notThrows(() => checkRequestSize(method, build(max)));
    t.throws(() => checkRequestSize(method, build(max + 1)), TOO_LARGE);
  });
}

test('a send is refused if the overhead of its headers alone exceeds the size of a batch', (t) => {
  const headers = repeated(encode('QueueMessage', { headers: [{}] }), BATCH_BYTES_MAX / 8);
  // The field has the same tag as a message of a send.
  t.throws(() => checkRequestSize('Send', encode('QueueRequest', { name: headers.toString('latin1') })), TOO_LARGE);
});

test('the value that a workflow carries into its next run does not count', (t) => {
  const body = encode('ContinueRequest', { value: LARGE_TEXT });
  t.is(checkRequestSize('ContinueAsNew', body), body.length);
});

test('a field that may be large in one method counts in the others', (t) => {
  t.throws(() => checkRequestSize('CreateQueue', LARGE_SENDS), TOO_LARGE);
  t.throws(() => checkRequestSize('Send', LARGE_SENDS), TOO_LARGE);
  t.throws(() => checkRequestSize('Send', LARGE_VALUE), TOO_LARGE);
  t.throws(() => checkRequestSize('RecordStep', LARGE_MESSAGE), TOO_LARGE);
  t.throws(() => checkRequestSize('RecordStep', encode('StepRequest', { name: LARGE_TEXT })), TOO_LARGE);
});
