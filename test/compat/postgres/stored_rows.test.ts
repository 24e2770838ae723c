/** The outbox and the inbox continue from the schemas and the rows that releases wrote. */
import * as sdk from '../../../src/ts/client.js';
import * as postgres from '../../../src/ts/postgres.js';
import { postgresTest } from '../../postgres/fixture.js';
import { since } from '../names/releases.js';
import { assertInbox, assertOutbox, type Package } from './stored_rows_setup.js';

const THIS_RELEASE: Package = { connect: sdk.connect, ...postgres };

for (const version of since('0.4.0')) {
  postgresTest(`the relay sends each row of release ${version} once`, (t) => assertOutbox(t, THIS_RELEASE, version));
}

// The claims of later releases have stable keys, so they need the restored cluster of a long test.
for (const version of since('0.4.0', '0.8.0')) {
  postgresTest(
    `what release ${version} has sent and booked is not booked again after a restore, and its follow-ups are sent`,
    (t) => assertInbox(t, THIS_RELEASE, version),
  );
}
