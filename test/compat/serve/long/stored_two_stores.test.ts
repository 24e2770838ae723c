/** This checkout opens the data folders and the backups of two stores that releases wrote, and works with them. */
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../../src/ts/common/queue_api/feature_levels.js';
import { PREVIOUS, since } from '../../names/releases.js';
import { assertLevel } from '../check_states.js';
import { loadRelease } from '../released_programs.js';
import {
  assertEffects,
  assertFoldersWork,
  assertWhole,
  openFolders,
  prepare,
  storedRelease,
} from '../stored_two_stores_setup.js';

// CI runs this case for the earlier releases.
for (const version of since('1.0.0')) {
  test.serial(`two stores find all data of release ${version}, before and after cluster upgrade`, (t) =>
    assertFoldersWork(t, version),
  );
}

for (const version of since('0.3.0', PREVIOUS)) {
  test.serial(`workers of ${PREVIOUS} finish the work of release ${version} without cluster upgrade`, async (t) => {
    const { sdk } = await loadRelease(t, PREVIOUS);
    const release = storedRelease(version);
    await assertEffects(t, await openFolders(t, release), release, { sdk, previous_sdk: sdk });
  });
}

for (const version of since('0.3.0')) {
  const release = storedRelease(version);
  const { files, contents } = release;

  test.serial(`two stores that are restored from a backup of release ${version} have all its data`, async (t) => {
    const { sdk } = await loadRelease(t, PREVIOUS);
    const stores = await prepare(t);
    await stores.restore(files.backup);
    await stores.start();
    await stores.fixture.resume();
    await assertLevel(t, stores.fixture.api, FEATURE_LEVEL_MAX);
    await assertWhole(t, stores, contents, contents.restored, true);
    await assertEffects(t, stores, release, { is_restored: true, previous_sdk: sdk });
  });
}
