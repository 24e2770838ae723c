/** This checkout opens the data folders and the backups of two stores that releases wrote, and works with them. */

import test from 'ava';
import { assertEffects, assertWhole, prepare, RELEASES, storedRelease, upgrade } from '../stored_two_stores_setup.js';

for (const { version, level, files, contents, openFolders } of RELEASES.map(storedRelease)) {
  test.serial(`the data of release ${version} takes effect without cluster upgrade`, async (t) => {
    await assertEffects(t, await openFolders(t), contents, level, false);
  });

  test.serial(`two stores that are restored from a backup of release ${version} have all its data`, async (t) => {
    const stores = await prepare(t);
    await stores.restore(files.backup);
    await stores.start();
    await assertWhole(t, stores, contents, contents.restored);
    await upgrade(t, stores);
    await assertWhole(t, stores, contents, contents.restored);
    await assertEffects(t, stores, contents, level, true);
  });
}
