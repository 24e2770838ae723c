/** The command that changes the replicated list of stores. */
import test, { type ExecutionContext } from 'ava';
import { EntryState } from '../../../../src/ts/protocol/queues/methods.js';
import { INITIAL_STORE_LIST } from '../../../../src/ts/protocol/store_list.js';
import {
  encodeStoreListCommand,
  STORE_LIST_FEATURE,
} from '../../../../src/ts/store/cluster/catalog/state/store_list.js';
import { startMoves } from '../moves/fixture.js';

/** "jobs" is in store 2, and "other" in store 3. */
async function start(t: ExecutionContext) {
  const { first, client, catalog, run } = await startMoves(t);
  await run(client.catalog.createQueue('other', { stores: [3] }));
  const change = async (restored_store: number, based_on = catalog().version) => {
    const command = encodeStoreListCommand({ based_on, restored_store, list: { ...INITIAL_STORE_LIST, version: 1 } });
    return (await run(first.log.propose(0, command))).result;
  };
  return { first, catalog, change };
}

test('a change of the stores has no effect after another change of the catalog', async (t) => {
  const { first, catalog, change } = await start(t);
  t.false(await change(0, catalog().version - 1));
  t.is(first.machine.features(0).store_list.list.version, 0);
});

for (const [store, names] of [
  [0, []],
  [1, ['jobs', 'other']],
  [3, ['other']],
] as const) {
  test(`a change with ${store ? `the restored store ${store}` : 'no restored store'} installs ${names.length} queues again`, async (t) => {
    const { catalog, change } = await start(t);
    await change(store);
    const updating = catalog()
      .entries()
      .filter(({ state }) => state === EntryState.UPDATING);
    t.deepEqual<string[], readonly string[]>(
      updating.map(({ name }) => name),
      names,
    );
  });
}

test('a snapshot with a malformed store list is refused', (t) => {
  const sections = new Map([['store_list', Buffer.from('{"version":1}')]]);
  t.throws(() => STORE_LIST_FEATURE.decode(sections), { code: 'LOG_CORRUPT' });
});
