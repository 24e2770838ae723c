/** Tests a store's replies when it has too many connections or cannot read an item, over raw HTTP. */
import { open, readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import test from 'ava';
import { WIRE_CURSOR_NONE } from '../../../src/ts/protocol/limits.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { callOn, StoreUnderTest, texts } from './store_under_test.js';

const CONNECTIONS_MAX = 4;

test('-10319 PROPOSE_FAST_REJECT: a connection beyond MaxConnections is refused and closed', async (t) => {
  const store = await StoreUnderTest.start({ server_keys: `MaxConnections = ${CONNECTIONS_MAX}` });
  t.teardown(() => store.stop());
  const queue = store.freshQueue();
  const served = await Promise.all(Array.from({ length: CONNECTIONS_MAX }, () => store.connect()));
  for (const connection of served) t.is((await callOn(connection, 'Get', store.getBody(queue))).result, RetCode.OK);
  const excess = await store.connect();
  t.is((await callOn(excess, 'Get', store.getBody(queue))).result, RetCode.PROPOSE_FAST_REJECT);
  t.is(await excess.end(), '');
  for (const connection of served) connection.close();
});

test('-10320 GET_ITEM_BY_CURSOR_ID: an item cannot be read, and no cursor moves', async (t) => {
  const store = await StoreUnderTest.start({ lease_ms: 3_000 });
  t.teardown(() => store.stop());
  const queue = store.freshQueue();
  await store.add(queue, 'intact');
  await store.add(queue, 'the item that the disk loses');
  // The item must be read from disk. A restarted store proposes its newest log entries again, which puts them in its
  // cache, so add enough items that this item is not among them.
  for (let i = 0; i < 20; i += 1) await store.add(queue, String(i));
  const [server] = store.cluster.stores;
  await server?.stop();
  server?.start();
  await store.cluster.storeReady(0);
  // Damage the item only now, after the store has verified its log at startup, so that the Get finds the damage.
  t.true((await damageText(store.cluster.storeFolder(0), 'the item that the disk loses')) > 0);
  t.is(await store.getResult(queue), RetCode.GET_ITEM_BY_CURSOR_ID);
  const intact = await store.get(queue, { limit: 1 });
  t.deepEqual(texts(intact), ['intact']);
  t.is(intact.prev_cursor_id, WIRE_CURSOR_NONE);
});

/**
 * Damages every occurrence of `text` in the folder's files, and returns their number. It flips two bits, because the
 * log can correct one.
 */
async function damageText(folder: string, text: string): Promise<number> {
  let flipped = 0;
  for (const name of await readdir(folder, { recursive: true })) {
    const path = join(folder, name);
    const bytes = await readFile(path).catch(() => null);
    if (bytes === null) continue;
    for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1)) {
      const file = await open(path, 'r+');
      await file.write(Buffer.from([(bytes[at] ?? 0) ^ 0b11]), 0, 1, at);
      await file.close();
      flipped += 1;
    }
  }
  return flipped;
}
