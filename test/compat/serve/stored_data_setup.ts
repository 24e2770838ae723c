/** Opens and checks the fixtures of one store. stored_data.test.ts shares this code with its long cases. */
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { connect } from '../../../src/ts/client.js';
import { FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN } from '../../../src/ts/common/queue_api/feature_levels.js';
import { until } from '../../support/waiting.js';
import { unpack } from '../archive.js';
import { levelOfRelease } from '../names/releases.js';
import { PATIENT } from './check_level_4.js';
import { assertLevel, assertListings, assertMessages, assertRemembers, upgrade } from './check_states.js';
import { oneStoreFiles, payment } from './one_store.js';
import { ADMIN_SECRET, type Contents, FixtureCluster, OPENED_AT_MS, PLACES } from './released_cluster.js';

/** Nodes of this checkout on the folders or the backup that a release wrote with one store. */
export class StoredCluster {
  readonly fixture: FixtureCluster;
  readonly #t: ExecutionContext;
  readonly #contents: Contents;
  readonly #is_restored: boolean;
  /** The feature level at which the nodes begin to serve. A restore makes a new cluster, which has the highest. */
  readonly #level: number;

  private constructor(t: ExecutionContext, fixture: FixtureCluster, version: string, is_restored: boolean) {
    t.teardown(() => fixture.cluster.close());
    this.fixture = fixture;
    this.#t = t;
    this.#contents = JSON.parse(readFileSync(oneStoreFiles(version, fixture.cluster.nodes.length).contents, 'utf8'));
    this.#is_restored = is_restored;
    this.#level = is_restored ? FEATURE_LEVEL_MAX : Math.max(levelOfRelease(version), FEATURE_LEVEL_MIN);
  }

  /** Unpacks the data folders, without starting the nodes. `modules` are preloaded as in `FixtureCluster.create`. */
  static async unpack(
    t: ExecutionContext,
    version: string,
    nodes: number,
    modules: string[] = [],
  ): Promise<StoredCluster> {
    const files = oneStoreFiles(version, nodes);
    const stored = new StoredCluster(
      t,
      await FixtureCluster.create(PHXQUEUE, nodes, OPENED_AT_MS, modules),
      version,
      false,
    );
    await unpack(files.folders, stored.fixture.cluster.folder);
    return stored;
  }

  /** Restores the backup of a cluster with that many nodes, without starting them. */
  static async restore(t: ExecutionContext, version: string, nodes: number): Promise<StoredCluster> {
    const files = oneStoreFiles(version, nodes);
    const stored = new StoredCluster(t, await FixtureCluster.create(PHXQUEUE, nodes, OPENED_AT_MS), version, true);
    await stored.fixture.restore(files.backup);
    return stored;
  }

  /** Checks the listings, the dedup ids and the API keys, and changes nothing. */
  async assertWhole(is_upgraded = false): Promise<void> {
    const { folders, restored, sends } = this.#contents;
    await assertListings(
      this.#t,
      () => this.fixture.api.everything(),
      this.#is_restored ? restored : folders,
      is_upgraded,
    );
    await assertRemembers(this.#t, this.fixture, sends);
  }

  /** Starts all nodes, and checks their data before and after `cluster upgrade`. */
  async assertOpens(): Promise<void> {
    await this.#assertServes(this.fixture.cluster.nodes.length);
    await this.assertContinues();
  }

  /** The same for two of three nodes. The third joins afterwards, and then replaces the first in the majority. */
  async assertOpensWithoutThird(): Promise<void> {
    const { api, cluster } = this.fixture;
    await this.#assertServes(2);
    await this.fixture.start([cluster.node(2)]);
    type Members = { members: { ready: boolean }[] };
    await until('all nodes are ready', async () =>
      (await api.call<Members>('GET', 'cluster/members')).members.every(({ ready }) => ready),
    );
    await upgrade(this.#t, this.fixture);
    await cluster.node(0).stop();
    await this.#assertEffects();
  }

  /** Raises a running cluster to the highest level, and checks that all its work continues. */
  async assertContinues(): Promise<void> {
    await upgrade(this.#t, this.fixture);
    await this.#assertEffects();
  }

  async #assertServes(nodes: number): Promise<void> {
    const { api, cluster } = this.fixture;
    await this.fixture.start(cluster.nodes.slice(0, nodes));
    if (this.#is_restored) await this.fixture.resume();
    await assertLevel(this.#t, api, this.#level);
    await this.assertWhole(this.#is_restored);
  }

  async #assertEffects(): Promise<void> {
    const t = this.#t;
    const { api, cluster } = this.fixture;
    const { ids, keys, receipts } = this.#contents;
    await this.assertWhole(true);
    await assertMessages(t, api, receipts, this.#is_restored);
    // Releases before 0.4.0 have no workflows.
    if (ids === undefined) return;
    const client = await connect(cluster.urls, { apiKey: ADMIN_SECRET, ...PATIENT });
    t.teardown(() => client.close({ timeoutMs: 1 }));
    for (const place of PLACES) {
      const queue = client.queue<string>(`${place}-payments`);
      const id = ids[`${queue.name} order`] ?? '';
      await queue.reschedule(id, { delayMs: 0 });
      queue.work(payment('checkout', (key) => key));
      t.deepEqual(await queue.result(id, PATIENT), ['release', keys?.[queue.name]?.idempotency_key]);
    }
    await client.close();
  }
}
