// Runs valid and damaged requests through the native and the TypeScript checker, which must agree.
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import {
  type AddCheck,
  type AddChecker,
  checkAddPortably,
  nativeAddChecker,
} from '../../../../src/ts/store/numbered/add/add_check.js';
import { nativeAvailable } from '../../../../src/ts/wal/open.js';
import { capturedExchanges } from '../../../fixtures/wire.js';
import { damaged, request_bytes } from '../../../protocol/arbitrary_adds.js';
import { like } from '../../../support/like.js';
import { fc } from '../../../support/seeded.js';
import { addBody, TOPIC_ID, testItem } from '../../requests.js';

const NATIVE_CHECKER = nativeAddChecker();
if (NATIVE_CHECKER === null) console.log(`tests of the native check are skipped: ${nativeAvailable().reason}`);
const CHECKERS: [string, AddChecker][] = [
  ['portable', checkAddPortably],
  ...(NATIVE_CHECKER === null ? [] : [['native', NATIVE_CHECKER] satisfies [string, AddChecker]]),
];

function resultOf(check: AddChecker, body: Uint8Array): AddCheck | 'malformed' {
  try {
    const found = check(body, TOPIC_ID);
    return found.malformed_at === null
      ? found
      : { ...found, foreign_items: 0, common_groups_low: 0, common_groups_high: 0 };
  } catch (error) {
    if (error instanceof PhxError && error.code === 'PROTOBUF_PARSE') return 'malformed';
    throw error;
  }
}

for (const [name, check] of CHECKERS) {
  test(`${name}: counts all items, and the items of other topics`, (t) => {
    const foreign_item = testItem('c', { meta: { topic_id: TOPIC_ID + 1 } });
    const body = addBody(3, [testItem('a'), testItem('b'), foreign_item, testItem('d', { meta: undefined })]);
    like(t, check(body, TOPIC_ID), { topic_id: TOPIC_ID, queue_id: 3, items: 4, foreign_items: 2, malformed_at: null });
    like(t, check(body, TOPIC_ID + 1), { items: 4, foreign_items: 3 });
  });

  test(`${name}: finds the consumer groups common to all items, even if the items have the same layout`, (t) => {
    const masks = [0b111n, 0b111n, 0b111n, 0b101n].map((low) => (1n << 63n) | low);
    const items = masks.map((consumer_group_ids) => testItem('a', { consumer_group_ids }));
    like(t, check(addBody(0, items), TOPIC_ID), { common_groups_low: 0b101, common_groups_high: 1 << 31 });
    const without = addBody(0, [...items, { meta: { topic_id: TOPIC_ID } }]);
    like(t, check(without, TOPIC_ID), { common_groups_low: 0, common_groups_high: 0 });
  });

  test(`${name}: reports the offset of a malformed item, and throws for a malformed envelope`, (t) => {
    const body = Buffer.concat([addBody(0, [testItem('a')]), Buffer.from([0x92, 0x03, 1, 0xff])]);
    like(t, check(body, TOPIC_ID), { items: 2, malformed_at: body.length - 1 });
    t.throws(() => check(body.subarray(0, body.length - 1), TOPIC_ID), { code: 'PROTOBUF_PARSE' });
  });

  test(`${name}: accepts the captured Adds of C++ producers`, (t) => {
    const adds = capturedExchanges().filter(({ uri, result }) => uri.endsWith('/Add') && result === 0);
    t.true(adds.length > 0);
    for (const { request_body } of adds) {
      like(t, check(request_body, 1000), { topic_id: 1000, foreign_items: 0, malformed_at: null });
    }
  });
}

if (NATIVE_CHECKER !== null) {
  test('both checkers return the same results for valid and damaged requests', (t) => {
    let accepted = 0;
    fc.assert(
      fc.property(fc.oneof(request_bytes, damaged(request_bytes)), (body) => {
        const portable = resultOf(checkAddPortably, body);
        if (portable !== 'malformed') accepted += 1;
        t.deepEqual(resultOf(NATIVE_CHECKER, body), portable);
      }),
      { numRuns: 5000 },
    );
    t.true(accepted > 500, `${accepted} accepted`);
  });
}
