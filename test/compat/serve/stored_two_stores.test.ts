/** This checkout opens the data folders of two stores that releases wrote, and works with them. */
import test from 'ava';
import { assertEffects, assertWhole, RELEASES, storedRelease, upgrade } from './stored_two_stores_setup.js';

for (const { version, level, contents, openFolders } of RELEASES.map(storedRelease)) {
  test.serial(`two stores find all data of release ${version}, before and after cluster upgrade`, async (t) => {
    const stores = await openFolders(t);
    await upgrade(t, stores);
    await assertWhole(t, stores, contents, contents.folders);
    await assertEffects(t, stores, contents, level, false);
  });
}
