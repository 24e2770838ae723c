/** This checkout opens the data folders of two stores that releases wrote. The long tests have those from 1.0.0 on. */
import test from 'ava';
import { since } from '../names/releases.js';
import { assertFoldersWork } from './stored_two_stores_setup.js';

for (const version of since('0.3.0', '0.8.0')) {
  test.serial(`two stores find all data of release ${version}, before and after cluster upgrade`, (t) =>
    assertFoldersWork(t, version),
  );
}
