/** The inbox knows the messages that a release has handled, when the relay sends them again to its restored cluster. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { PHXQUEUE } from '../../../../harness/serve_cluster.js';
import { connect, type Message } from '../../../../src/ts/client.js';
import { inbox, outbox } from '../../../../src/ts/postgres.js';
import { newDatabase, openPool, serialPostgresTest } from '../../../postgres/fixture.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { since } from '../../names/releases.js';
import { FixtureCluster } from '../../serve/released_cluster.js';
import { claimInEachWay } from '../claims.js';
import { loadRows, PREFIX, postgresFiles, type RecordedRows } from '../recorded_rows.js';

for (const version of since('1.0.0')) {
  serialPostgresTest(`what release ${version} has booked is not booked again after a restore`, async (t) => {
    const files = postgresFiles(version);
    const recorded: RecordedRows = JSON.parse(readFileSync(files.rows, 'utf8'));
    const pool = openPool(t, await newDatabase());
    await pool.query(readFileSync(files.schema, 'utf8'));
    await loadRows(pool, recorded);
    await outbox.install(pool);

    const fixture = await FixtureCluster.create(PHXQUEUE, 1, Date.parse(recorded.written_at));
    t.teardown(() => fixture.cluster.close());
    await fixture.restore(files.backup);
    await fixture.start();
    await fixture.resume();
    const client = await connect(fixture.cluster.urls, { timeoutMs: TEST_TIMEOUT_MS });
    t.teardown(() => client.close({ timeoutMs: 1 }));
    const relay = outbox.relay({ pool, client, onError: () => undefined });
    t.teardown(() => relay.close());
    async function receive(name: string, body: string): Promise<Message<string>> {
      const queue = client.queue<string>(`${PREFIX}-${name}`);
      const [message] = await queue.receive({ max: 1, waitMs: TEST_TIMEOUT_MS / 2 });
      assert.ok(message?.body === body, `the relay sends "${body}"`);
      return message;
    }
    const work = (): void => t.fail('the work runs again');

    t.deepEqual(await claimInEachWay(inbox, pool, await receive('bookings', 'claimed')), [false, false, false]);
    t.false(await inbox.claim(pool, await receive('transfers', 'finished'), work));
    await t.throwsAsync(inbox.claim(pool, await receive('transfers', 'half-finished'), work), {
      code: 'partly_committed',
    });
  });
}
