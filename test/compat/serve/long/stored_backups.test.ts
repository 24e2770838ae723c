/** This checkout restores the continuous and encrypted backups that releases wrote, also to an earlier time. */
import test from 'ava';
import { since } from '../../names/releases.js';
import { backupFiles } from '../recorded_backups.js';
import { assertRestores, contentsOf, IDENTITY } from '../stored_backups_setup.js';

for (const version of since('0.8.0')) {
  const files = backupFiles(version);

  test.serial(`two stores are restored from the encrypted continuous backup of release ${version}`, (t) =>
    assertRestores(t, version, [files.encrypted, IDENTITY], 'last'),
  );

  test.serial(`two stores are restored to an earlier time of the continuous backup of release ${version}`, (t) =>
    assertRestores(t, version, [files.plain, `--at=${contentsOf(version).earlier_at}`], 'earlier'),
  );

  test.serial(`two stores are restored from the encrypted backup file of release ${version}`, (t) =>
    assertRestores(t, version, [files.file, IDENTITY], 'last'),
  );
}
