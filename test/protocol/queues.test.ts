import test from 'ava';
import protobuf from 'protobufjs/minimal.js';
import { DELAY_MS_MAX } from '../../src/ts/protocol/limits.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { isKnownReason, QueueError } from '../../src/ts/protocol/queues/errors.js';
import { formatMessageId, formatReceipt, parseMessageId, parseReceipt } from '../../src/ts/protocol/queues/ids.js';
import { checkSettings, fromPatch, toPatch } from '../../src/ts/protocol/queues/settings.js';
import { blankEntry } from '../../src/ts/store/cluster/catalog/master/directory.js';
import { like } from '../support/like.js';
import { fc } from '../support/seeded.js';

const partitions = Array(4_096).fill({ store_id: 1, queue_id: 0 });
const QUEUE = { ...blankEntry('q'), queue_uid: 7, cluster_id: 2 ** 48 - 1, nonce: 0x0123_4567_89ab, partitions };
const positive = fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER });
const index = fc.nat(4_095);

const EDGES = [0, 1, -1, 2 ** 31, 2 ** 32 - 1, 2 ** 32, -(2 ** 32), Number.MAX_SAFE_INTEGER, Number.MIN_SAFE_INTEGER];
const roundTrip = (ids: number[]) => decode('Settlement', encode('Settlement', { ids, duration_ms: ids.at(-1) }));

test('an int64 field keeps every safe integer, alone and in a packed list', (t) => {
  const property = fc.property(fc.maxSafeInteger(), (number) => {
    like(t, roundTrip([...EDGES, number]), { ids: [...EDGES, number], duration_ms: number });
  });
  fc.assert(property, { examples: EDGES.map((edge): [number] => [edge]) });
});

test('a missing int64 field decodes to its default', (t) => {
  like(t, decode('QueueMessage', new Uint8Array(0)), { delay_ms: -1, deliver_at_ms: 0 });
});

test('an int64 beyond 2^53 decodes to a number that is not a safe integer', (t) => {
  for (const text of ['9007199254740993', '9223372036854775807', '-9223372036854775808']) {
    const bytes = protobuf.Writer.create().uint32(8).int64(text).finish();
    t.is(decode('CountResponse', bytes).count, Number(text));
    t.false(Number.isSafeInteger(decode('CountResponse', bytes).count));
  }
});

test.serial('int64 fields work if the application has turned off Long support in protobufjs', (t) => {
  const { Long } = protobuf.util;
  const configure = (value: unknown) => {
    Object.assign(protobuf.util, { Long: value });
    protobuf.configure();
  };
  t.teardown(() => configure(Long));
  configure(null);
  like(t, roundTrip(EDGES), { ids: EDGES, duration_ms: Number.MIN_SAFE_INTEGER });
});

test('message ids and receipts keep their textual forms', (t) => {
  t.is(formatMessageId(QUEUE, { index: 3, id: 2 ** 52 + 255 }), '01234567-89ab-8003-8010-0000000000ff');
  t.is(formatMessageId(QUEUE, { index: 3, id: 2 ** 48 - 1 }), '01234567-89ab-8003-8000-ffffffffffff');
  t.is(formatMessageId(QUEUE, { index: 3, id: 2 ** 48 }), '01234567-89ab-8003-8001-000000000000');
  t.is(formatReceipt(QUEUE, { group_id: 1, index: 3, id: 36, lease: 35 }), '2rrvthnxtr.7.1.3.10.z');
});

test('a message id is valid only for its own queue', (t) => {
  const property = fc.property(fc.record({ index, id: positive }), (address) => {
    const text = formatMessageId(QUEUE, address);
    t.deepEqual(parseMessageId(QUEUE, text), { ...address });
    t.is(parseMessageId({ ...QUEUE, nonce: 1 }, text), null);
    t.is(parseMessageId({ ...QUEUE, partitions: partitions.slice(0, address.index) }, text), null);
  });
  fc.assert(property);
  for (const end of ['8000-000000000000', '8fff-ffffffffffff', '8000-000000000001\n']) {
    t.is(parseMessageId(QUEUE, `01234567-89ab-8000-${end}`), null);
  }
});

test('a receipt is valid only for its own queue and cluster', (t) => {
  const group_id = fc.integer({ min: 1, max: 2 ** 32 - 1 });
  const property = fc.property(fc.record({ group_id, index, id: positive, lease: positive }), (receipt) => {
    const text = formatReceipt(QUEUE, receipt);
    t.deepEqual(parseReceipt(QUEUE, text), { ...receipt });
    t.is(parseReceipt({ ...QUEUE, queue_uid: 8 }, text), null);
    t.is(parseReceipt({ ...QUEUE, cluster_id: 1 }, text), null);
  });
  fc.assert(property);
  for (const end of [
    '0.0.1.1',
    '1.0.0.1',
    '1.0.1.0',
    '1.0.1',
    '1.0.-1.1',
    '1.0.1.zzzzzzzzzzz',
    'zzzzzzz.0.1.1',
    '1.zzz.1.1',
  ]) {
    t.is(parseReceipt(QUEUE, `2rrvthnxtr.7.${end}`), null);
  }
});

const RANGES = {
  partitions: [1, 64],
  lease_ms: [1, 43_200_000],
  max_attempts: [0, 1_000_000],
  backoff_min_ms: [0, DELAY_MS_MAX],
  backoff_max_ms: [0, DELAY_MS_MAX],
  dedup_window_ms: [0, DELAY_MS_MAX],
  history_ms: [0, DELAY_MS_MAX],
  max_bytes: [0, Number.MAX_SAFE_INTEGER],
  delay_ms: [0, DELAY_MS_MAX],
  retention_ms: [0, DELAY_MS_MAX],
  rate_per_s: [0.001, 1_000_000_000],
  tenant_concurrency: [0, 1_000_000],
  tenant_rate_per_s: [0.001, 1_000_000_000],
};

for (const [field, [min = 0, max = 0]] of Object.entries(RANGES)) {
  test(`${field} may be from ${min} to ${max}`, (t) => {
    for (const value of [min, max]) t.notThrows(() => checkSettings({ [field]: value }));
    for (const value of [min - 1, max + 1, 0.0005, Number.NaN, Number.POSITIVE_INFINITY, null]) {
      const error = t.throws(() => checkSettings({ [field]: value }), { message: new RegExp(`^${field} must`) });
      like(t, error, { reason: 'invalid_argument' });
    }
  });
}

test('tags need distinct names, and may have 8 KiB in all', (t) => {
  const tag = (name: string, bytes = 0) => ({ name, value: 'v'.repeat(bytes) });
  t.notThrows(() => checkSettings({ tags: [tag('a', 4_095), tag('b', 4_095)] }));
  for (const tags of [[tag('a', 4_095), tag('b', 4_096)], [tag('a'), tag('a')], [tag('')]]) {
    t.throws(() => checkSettings({ tags }), { instanceOf: QueueError, message: /tag/ });
  }
});

test('a patch distinguishes a setting of zero from a missing one', (t) => {
  const settings = { max_attempts: 0, dead_letter_queue: '', tags: [] };
  const bytes = encode('SettingsPatch', toPatch({ lease_ms: undefined as never, ...settings }));
  t.deepEqual(fromPatch(decode('SettingsPatch', bytes)), settings);
});

test('only the reasons that can pass by themselves are retryable', (t) => {
  for (const reason of ['queue_full', 'dedup_table_full', 'store_full', 'overloaded', 'unavailable'] as const) {
    t.true(new QueueError(reason, 'detail').retryable);
  }
  t.false(new QueueError('lease_lost', 'detail').retryable);
  t.false(isKnownReason('toString'));
});
