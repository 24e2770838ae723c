/** What stored_data.test.ts shares with its long cases. */
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { assertEventually } from '../../support/waiting.js';
import { withoutAdditions } from '../shape.js';
import { assertRemembers } from './check_states.js';
import { type Contents, FILES, FixtureCluster, OPENED_AT_MS } from './released_cluster.js';

/** What the release recorded about its data. */
export const contents: Contents = JSON.parse(readFileSync(FILES.contents, 'utf8'));

/** Creates a cluster that has not started, and closes it after the test. */
export async function prepare(t: ExecutionContext, nodes: number): Promise<FixtureCluster> {
  const fixture = await FixtureCluster.create(PHXQUEUE, nodes, OPENED_AT_MS);
  t.teardown(() => fixture.cluster.close());
  return fixture;
}

/** Checks the listings, the dedup ids and the API keys, and changes nothing. */
export async function assertWhole(t: ExecutionContext, fixture: FixtureCluster, expected: unknown): Promise<void> {
  await assertEventually(t, async () => withoutAdditions(await fixture.api.everything(), expected), expected);
  await assertRemembers(t, fixture, contents.sends);
}
