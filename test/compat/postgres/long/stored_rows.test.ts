/** The relay and the inbox of each release work on the schema that this checkout has migrated. */
import type * as sdk from '../../../../src/ts/client.js';
import type * as postgres from '../../../../src/ts/postgres.js';
import { serialPostgresTest } from '../../../postgres/fixture.js';
import { levelOfRelease } from '../../names/releases.js';
import { importEntry } from '../../names/sdk.js';
import { loadRelease } from '../../serve/released_programs.js';
import { assertClaims, assertInbox, assertOutbox } from '../stored_rows_setup.js';

for (const version of ['0.4.0', '0.5.0', '0.6.0', '0.7.0'] as const) {
  serialPostgresTest(`the relay and the inbox of release ${version} work on the migrated schema`, async (t) => {
    const { folder } = await loadRelease(t, version);
    const { connect } = await importEntry<typeof sdk>(folder, 'phxqueue/client');
    const release = { connect, ...(await importEntry<typeof postgres>(folder, 'phxqueue/postgres')) };
    await assertOutbox(t, release, version, true);
    await assertInbox(t, release, version, true);
    if (levelOfRelease(version) >= 6) await assertClaims(t, release, version, true);
  });
}
