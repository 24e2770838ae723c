/** The outbox and the inbox continue from the schemas and the rows that releases wrote. */
import * as sdk from '../../../src/ts/client.js';
import * as postgres from '../../../src/ts/postgres.js';
import { postgresTest } from '../../postgres/fixture.js';
import { levelOfRelease } from '../names/releases.js';
import { assertClaims, assertInbox, assertOutbox, type Package } from './stored_rows_setup.js';

const THIS_RELEASE: Package = { connect: sdk.connect, ...postgres };

for (const version of ['0.4.0', '0.5.0', '0.6.0', '0.7.0', '0.8.0'] as const) {
  for (const is_migrated of [false, true]) {
    const when = is_migrated ? 'after outbox.install' : 'without a migration';
    postgresTest(`the relay sends each row of release ${version} once, ${when}`, (t) =>
      assertOutbox(t, THIS_RELEASE, version, is_migrated),
    );
    postgresTest(`the inbox skips what release ${version} has handled and sends its follow-ups, ${when}`, (t) =>
      assertInbox(t, THIS_RELEASE, version, is_migrated),
    );
    if (levelOfRelease(version) < 6) continue;
    postgresTest(`the claims of release ${version} hold, ${when}`, (t) =>
      assertClaims(t, THIS_RELEASE, version, is_migrated),
    );
  }
}
