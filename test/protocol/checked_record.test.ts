/** The check of the records that clients encode themselves, and the SDK's codec for them. */
import test from 'ava';
import protobuf from 'protobufjs';
import { BinaryBody } from '../../src/ts/common/encoding/binary_body.js';
import { SEND_RECORDS } from '../../src/ts/common/stream/stream_records.js';
import { PhxError } from '../../src/ts/errors.js';
import { decode, encode, type Init, type QueueMessage } from '../../src/ts/protocol/messages.js';
import { CheckedRecord, hasOnlyClientFields } from '../../src/ts/protocol/queues/checked_record.js';
import { decodeSend, encodeSend } from '../../src/ts/protocol/queues/many_headers.js';
import { checkMessage, newRecord, storedCopy } from '../../src/ts/protocol/queues/message.js';
import { CheckedSends } from '../../src/ts/sdk/transport/calls.js';
import { Handles } from '../../src/ts/sdk/transport/handles.js';
import { type ReceivedRecord, readRecords } from '../../src/ts/sdk/transport/received_record.js';
import { encodeRecords } from '../../src/ts/sdk/transport/record_writer.js';
import { like } from '../support/like.js';
import { fc } from '../support/seeded.js';
import { IS_SOAK } from '../support/tiers.js';

const SENT_AT_MS = 1_800_000_000_000;
const bytesOf = (message: Init<QueueMessage>) => Buffer.from(encode('QueueMessage', message));
const header = (name: string, type?: string) => ({ name, value: Buffer.from('v'), type });
const name = fc.oneof(fc.string({ minLength: 1, maxLength: 6 }), fc.constantFrom('€', '\ufffd', '__proto__'));

/** Valid and invalid messages, also with the fields that only a store may set. */
const anyMessage = fc.record(
  {
    body: fc.uint8Array({ maxLength: 20 }),
    key: name,
    headers: fc.array(
      fc.record({ name, value: fc.uint8Array({ maxLength: 5 }), type: name }, { requiredKeys: ['name'] }),
      { maxLength: 2 },
    ),
    dedup_id: name,
    delay_ms: fc.integer({ min: -2, max: 5 }),
    deliver_at_ms: fc.nat(5),
    priority: fc.nat(10),
    tenant: name,
    dedup_mode: fc.constantFrom('window', 'pending', 'replace', 'other'),
    max_delay_ms: fc.nat(5),
    retry: fc.record({ max_attempts: fc.nat(1_001), backoff_min_ms: fc.nat(5) }, { requiredKeys: [] }),
    sent_at_ms: fc.nat(5),
    origin: fc.constant({ queue: 'forged' }),
    parent: fc.constant({ queue: 'forged' }),
    buffer_type: fc.nat(2),
    former_dedup_id: name,
  },
  { requiredKeys: [] },
);
/** Most fields are left out, so that many records are accepted. Some records are joined, cut or have a byte replaced. */
const fuzzed = fc
  .tuple(
    fc.array(fc.tuple(anyMessage, fc.infiniteStream(fc.nat(2))), { minLength: 1, maxLength: 2 }),
    fc.array(fc.tuple(fc.nat(40), fc.nat(255)), { maxLength: 2 }),
    fc.option(fc.nat(40), { freq: 2 }),
  )
  .map(([parts, changes, length]) => {
    const few = parts.map(([message, draws]) => Object.entries(message).filter(() => draws.next().value === 0));
    const bytes = Buffer.concat(few.map((entries) => bytesOf(Object.fromEntries(entries))));
    for (const [at, byte] of changes) bytes[at] = byte;
    return bytes.subarray(0, length ?? bytes.length);
  });

function checked(bytes: Buffer): CheckedRecord | undefined {
  try {
    return new CheckedRecord(bytes);
  } catch (error) {
    if (error instanceof PhxError) return undefined;
    throw error;
  }
}

test('whatever bytes the check accepts are stored like a message that a client could send before', (t) => {
  const counts = { accepted: 0, refused: 0 };
  const property = fc.property(fuzzed, (bytes) => {
    const record = checked(bytes);
    counts[record === undefined ? 'refused' : 'accepted'] += 1;
    if (record === undefined) return;
    const decoded = decode('QueueMessage', bytes);
    like(t, decoded, { origin: undefined, parent: undefined, sent_at_ms: 0, buffer_type: 0, former_dedup_id: '' });
    t.deepEqual(
      decoded.headers.filter(({ type }) => type !== ''),
      [],
    );
    t.is(new Set(decoded.headers.map((each) => each.name)).size, decoded.headers.length);
    t.is(record.bytes, checkMessage(decoded));
    t.deepEqual(Object.fromEntries(Object.keys(decoded).map((field) => [field, Reflect.get(record, field)])), {
      ...decoded,
    });
    const stored = newRecord(record, SENT_AT_MS);
    t.deepEqual(decode('QueueMessage', stored), decode('QueueMessage', bytesOf(storedCopy(decoded, SENT_AT_MS))));
    t.true(hasOnlyClientFields(stored));
  });
  fc.assert(property, { numRuns: IS_SOAK ? 200_000 : 1_500 });
  t.true(Math.min(counts.accepted, counts.refused) > 100, JSON.stringify(counts));
});

for (const [title, bytes, problem] of [
  ['an origin', bytesOf({ origin: { queue: 'q' } }), /cannot set field 8/],
  ['a parent', bytesOf({ parent: { queue: 'q' } }), /cannot set field 80/],
  ['a time', bytesOf({ sent_at_ms: 1 }), /cannot set field 7/],
  ['a compression', bytesOf({ buffer_type: 1 }), /cannot set field 9/],
  ['a former dedup_id', bytesOf({ former_dedup_id: 'a' }), /cannot set field 20/],
  ["a header's type", bytesOf({ headers: [header('a', 'Number')] }), /cannot set field 3/],
  ['an unknown retry setting', Buffer.of(0x92, 2, 2, 32, 1), /cannot set field 4/],
  ['two headers of one name', bytesOf({ headers: [header('a'), header('a')] }), /different names/],
  ['a header without a name', bytesOf({ headers: [header('')] }), /needs a name/],
  [
    'too many headers',
    bytesOf({ headers: Array.from({ length: 9_000 }, (_, at) => header(`h${at}`)) }),
    /headers of a message/,
  ],
  ['a second key', Buffer.concat([bytesOf({ key: 'a' }), bytesOf({ key: 'b' })]), /once each/],
  ['a long key', bytesOf({ key: 'k'.repeat(257) }), /must not exceed 256/],
  ['a key that is not UTF-8', Buffer.of(0x12, 1, 0xff), /valid UTF-8/],
  ['the priority 10', bytesOf({ priority: 10 }), /priority must be/],
  ['a negative delay', bytesOf({ delay_ms: -2 }), /delay_ms must be/],
  ['a mode without its dedup_id', bytesOf({ dedup_mode: 'pending' }), /needs a dedup_id/],
] as const) {
  test(`a record with ${title} is refused`, (t) => {
    t.throws(() => new CheckedRecord(bytes), { message: problem });
  });
}

test('a stored record with an origin, a parent or a compression needs the ordinary form', (t) => {
  for (const fields of [{ origin: {} }, { parent: {} }, { buffer_type: 1 }])
    t.false(hasOnlyClientFields(bytesOf(fields)));
});

test('a relayed send has its records unchanged', (t) => {
  const messages = [{ key: 'a', delay_ms: 5 }, { headers: [header('h')] }];
  const relayed = encodeSend({ settled_below: 3, messages: messages.map((each) => new CheckedRecord(bytesOf(each))) });
  t.deepEqual(
    decode('SendRequest', relayed as Uint8Array),
    decode('SendRequest', encode('SendRequest', { settled_below: 3, messages, has_records: true })),
  );
});

test('the master keeps relayed records encoded, and checks them again', (t) => {
  const requestOf = (message: Init<QueueMessage>, has_records: boolean) =>
    encode('SendRequest', { settled_below: 3, messages: [message], has_records });
  const request = decodeSend(requestOf({ key: 'a' }, true));
  t.deepEqual(request.messages, [new CheckedRecord(bytesOf({ key: 'a' }))]);
  t.is(request.settled_below, 3);
  t.throws(() => decodeSend(requestOf({ origin: {} }, true)), { message: /a client cannot set field 8/ });
  t.deepEqual(decodeSend(requestOf({ origin: {} }, false)), decode('SendRequest', requestOf({ origin: {} }, false)));
});

test('a message that the SDK encodes arrives with the same fields, and its record has no padding', (t) => {
  const schema = new protobuf.Root().loadSync('proto/stream.proto', { keepCase: true });
  const text = fc.oneof(
    fc.string({ unit: 'grapheme', maxLength: 80 }),
    fc.nat(300).map((at) => 'x'.repeat(16_200 + at)),
  );
  const binary = fc
    .uint8Array({ maxLength: 200 })
    .map((each) => BinaryBody.copyOf(Buffer.concat([Buffer.of(0xff), each])));
  const content = fc.oneof(fc.record({ body: text }), fc.record({ body_base64: binary }));
  const headers = fc.dictionary(name, fc.string({ unit: 'grapheme', maxLength: 80 }), {
    maxKeys: 3,
    noNullPrototype: true,
  });
  const options = fc.record(
    { key: name, dedup_id: name, tenant: name, priority: fc.constantFrom(0, 9), headers },
    { requiredKeys: [], noNullPrototype: true },
  );
  const handle = new Handles().open(1, { nonce: 1, cluster_id: 2, queue_uid: 3, group_id: 4 });
  const property = fc.property(content, options, (body, fields) => {
    const payload = encodeRecords(new CheckedSends([{ ...body, ...fields }], { id: 'p' }), 256 * 1024) ?? Buffer.of();
    const [bytes] = Object(SEND_RECORDS.decode(payload, 'node')).value.records;
    t.true(
      bytes.length <=
        bytesOf(decode('QueueMessage', bytes)).length + 2 * (1 + Object.keys(fields.headers ?? {}).length),
    );
    const leased = { id: 36, lease: 37, attempt: 2, isolate: true, last_attempt: true, keep_results: true };
    const message = newRecord(new CheckedRecord(bytes), SENT_AT_MS);
    const reply = Buffer.from(encode('LeaseResponse', { lease_ms: 5, messages: [{ message, ...leased }] }));
    const LeasedRecords = schema.lookupType('LeasedRecords');
    like(t, LeasedRecords.toObject(LeasedRecords.decode(reply), { longs: Number }), {
      lease_ms: 5,
      messages: [leased],
    });
    const { headers: _compared_below, ...texts } = fields;
    const [received] = (readRecords(reply, handle, { partition: 1 }) as { messages: ReceivedRecord[] }).messages;
    like(t, received, {
      attempt: 2,
      isolate: true,
      last_attempt: true,
      keep_results: true,
      priority: 4,
      ...body,
      ...texts,
    });
    t.deepEqual(Object.entries(received?.headers ?? {}), Object.entries(fields.headers ?? {}));
    t.is(received?.receipt, '2.3.4.1.10.11');
    t.is(received?.id, '00000000-0001-8001-8000-000000000024');
    t.is(received?.sent_at, new Date(SENT_AT_MS).toISOString());
  });
  fc.assert(property, { numRuns: IS_SOAK ? 5_000 : 150 });
});

test('the SDK encodes the options of a send, and nothing that exceeds a frame', (t) => {
  const retry = { max_attempts: 3, backoff_min_ms: 0, backoff_max_ms: 2 ** 34 };
  const options = { dedup_id: 'd', dedup_mode: 'replace', max_delay_ms: 0, retry };
  const messages = [{ delay_ms: 0, ...options }, { deliver_at: '1969-01-01T00:00:00.000Z' }];
  const { records } = Object(
    SEND_RECORDS.decode(encodeRecords(new CheckedSends(messages, {}), 1_000) ?? Buffer.of(), 'node'),
  ).value;
  like(t, new CheckedRecord(records[0]), { delay_ms: 0, ...options });
  t.is(new CheckedRecord(records[1]).deliver_at_ms, 1);
  for (const body of ['€'.repeat(100_000), 'x'.repeat(1024 * 1024)]) {
    t.is(encodeRecords(new CheckedSends([{ body, key: 'k' }], {}), 256 * 1024), null);
  }
  t.is(encodeRecords(new CheckedSends([{ body_base64: new BinaryBody(2 ** 20), key: 'k' }], {}), 256 * 1024), null);
});
