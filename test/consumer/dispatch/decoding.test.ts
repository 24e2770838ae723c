import test from 'ava';
import { type BatchHandler, type Handler, handlerOf } from '../../../src/ts/consumer/handler.js';
import { gzip, identity } from '../../../src/ts/protocol/compression.js';
import { json } from '../../../src/ts/protocol/content_codec.js';
import { createConsumer, textOf, WITH_RETRIES } from '../../support/consumers.js';
import { queueItem } from '../../support/items.js';

const gzippedItem = (text: string) => ({
  ...queueItem(''),
  buffer: gzip().compress(Buffer.from(text)),
  buffer_type: 1001,
});

test('decompresses an item for its handler, and compresses the updated buffer for the retry', async (t) => {
  const seen: [string, number, number][] = [];
  const handler: Handler = async (item, context) => {
    seen.push([textOf(item), item.buffer_type, context.attempt]);
    context.updateBuffer(Buffer.from('again'));
    return context.attempt === 1 ? 'ERROR' : 'OK';
  };
  const { consumer, store } = await createConsumer(t, handler, WITH_RETRIES);
  store.put(0, [gzippedItem('first')]);
  consumer.start();
  await store.until(() => store.acknowledged(1) === 1, 'the retry is handled');
  t.deepEqual(seen, [
    ['first', 0, 1],
    ['again', 0, 2],
  ]);
  const [retry] = store.items(1);
  t.is(retry?.buffer_type, 1001);
  t.is(Buffer.from(gzip().decompress(retry?.buffer ?? Buffer.alloc(0))).toString(), 'again');
});

test('fails an item that cannot be decompressed, but not the rest of its batch', async (t) => {
  const batches: string[][] = [];
  const batch: BatchHandler = async (items) => {
    batches.push(items.map(textOf));
    return items.map(() => 'OK' as const);
  };
  const options = { handlers: {}, batch_handlers: { 1: batch } };
  const { consumer, store, lines } = await createConsumer(t, async () => 'OK', WITH_RETRIES, options);
  store.put(0, [gzippedItem('a'), { ...gzippedItem('b'), buffer: Buffer.from('no gzip') }, gzippedItem('c')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 3 && store.items(1).length > 0, 'all are acknowledged');
  t.deepEqual(batches.flat(), ['a', 'c']);
  t.true(lines.some((line) => line.includes('its buffer cannot be decompressed')));
  t.is(Buffer.from(store.items(1)[0]?.buffer ?? []).toString(), 'no gzip');
});

test('decompresses with a custom compressor, and passes an unknown buffer_type through', async (t) => {
  const seen: [string, number][] = [];
  const reversed = (buffer: Uint8Array): Uint8Array => Uint8Array.from(buffer).reverse();
  const compressors = [{ ...identity, buffer_type: 7, decompress: reversed, compress: reversed }];
  const handler: Handler = async (item) => {
    seen.push([textOf(item), item.buffer_type]);
    return 'OK';
  };
  const { consumer, store } = await createConsumer(t, handler, {}, { compressors });
  store.put(
    0,
    [7, 8].map((buffer_type) => ({ ...queueItem('abc', 3n), buffer_type })),
  );
  consumer.start();
  await store.until(() => store.acknowledged(0) === 2, 'both are handled');
  t.deepEqual(seen, [
    ['cba', 0],
    ['abc', 8],
  ]);
});

test('handlerOf passes decoded objects and cookies, and fails an item that does not decode', async (t) => {
  const isAmount = (value: unknown): value is { readonly amount: number } =>
    typeof value === 'object' && value !== null && 'amount' in value && typeof value.amount === 'number';
  const seen: unknown[] = [];
  const handler = handlerOf(json(isAmount), async ({ amount }, { user_cookies }) => {
    seen.push(amount, Buffer.from(user_cookies['trace'] ?? []).toString());
    return 'OK';
  });
  const { consumer, store } = await createConsumer(t, handler, WITH_RETRIES);
  const good = queueItem('{"amount":3}', 1n);
  const cookies = [{ key: 'trace', val: Buffer.from('abc') }];
  const meta = good.meta === undefined ? undefined : { ...good.meta, user_cookies: { cookies } };
  store.put(0, [{ ...good, meta }, queueItem('{"amount":"3"}', 2n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 2 && store.items(1).length > 0, 'both are acknowledged');
  t.deepEqual(seen, [3, 'abc']);
});
