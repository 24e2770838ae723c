/** This checkout restores the continuous and encrypted backups that releases wrote, also to an earlier time. */
import test from 'ava';
import { unpack } from '../../archive.js';
import { since } from '../../names/releases.js';
import { backupFiles } from '../recorded_backups.js';
import { assertRestores, contentsOf, IDENTITY, pathOf } from '../stored_backups_setup.js';
import { prepare } from '../stored_two_stores_setup.js';

for (const version of since('0.8.0')) {
  test.serial(`two stores are restored from the encrypted continuous backup of release ${version}`, (t) =>
    assertRestores(t, version, ['encrypted', IDENTITY], 'last'),
  );

  test.serial(`two stores are restored to an earlier time of the continuous backup of release ${version}`, (t) =>
    assertRestores(t, version, ['plain', `--at=${contentsOf(version).earlier_at}`], 'earlier'),
  );

  test.serial(`two stores are restored from the encrypted backup file of release ${version}`, (t) =>
    assertRestores(t, version, ['file', IDENTITY], 'last'),
  );
}

for (const version of since('1.0.0')) {
  test.serial(`a follower continues the series of release ${version} without a new base`, async (t) => {
    const stores = await prepare(t);
    await unpack(backupFiles(version).followed, stores.fixture.cluster.folder);
    await stores.start();
    const follower = stores.fixture.launch('backup', 'follow', await pathOf(stores, version, 'plain'));
    await follower.prints('the series is restorable').finally(() => follower.child.kill('SIGTERM'));
    const { stdout } = await follower.succeeded();
    t.regex(stdout, /continuing a series/);
    t.notRegex(stdout, /taking a base/);
  });
}
