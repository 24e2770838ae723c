/** A seed of the simulator takes seconds, so this test runs many more conversations, and moves them all the time. */
import test from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { unlessPassing } from '../clients.js';
import type { Process } from '../workflows/handler.js';
import { VirtualRun } from '../workflows/virtual_run.js';
import { CHATS } from './handler.js';
import { CONVERSATION_PATHS, Conversations } from './programs.js';

const SEEDS = IS_SOAK ? 200 : 2;
const ROUNDS = 4;
const MOVED = 'a conversation moves';
const USUAL_PATHS = [
  MOVED,
  'a sender learns that its signal was read',
  'a workflow continues as new',
  'a workflow is redriven from a step',
];

class MovingRun extends VirtualRun {
  protected readonly programs = new Conversations(this.random('workload'), this.reporter);

  /** Resolves to the first violation of each rule. */
  async run(): Promise<string[]> {
    const { cluster, programs } = this;
    cluster.serve_topology = { catalog_store: 1, removed_stores: [] };
    await this.clock.finish(this.launch('setup', (client) => programs.create(client)));
    programs.start((role, program) => this.launch(role, program));
    for (let round = 0; round < ROUNDS; round += 1) {
      await this.pass(500);
      await this.clock.finish(this.launch('mover', (client) => this.#move(client)));
      await this.pass(500);
      this.restart(this.random('faults').pick(cluster.stores));
    }
    for (const { client } of this.running) client.alive = false;
    await this.drain();
    if (cluster.stores[0]?.machine.features(0).catalog.moves.switch_count) this.reached.add(MOVED);
    return this.finish();
  }

  async #move({ queues, options }: Process): Promise<void> {
    const queue = await unlessPassing(queues.catalog.getQueue(CHATS, options()));
    const stores = [queue?.partitions[0]?.store_id === 1 ? 2 : 1];
    await unlessPassing(queues.moves.start({ queue: CHATS, stores }, options()), 'queue_in_use');
  }
}

test('a conversation reads each signal once and in order, across new starts, redrives and moves', async (t) => {
  t.timeout(TEST_TIMEOUT_MS + SEEDS * 5_000);
  const missing = new Set(IS_SOAK ? [...CONVERSATION_PATHS, MOVED] : USUAL_PATHS);
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const trace: string[] = [];
    const run = new MovingRun(seed, (line) => trace.push(line));
    const violations = await run.run();
    if (violations.length > 0) t.log(trace.join('\n'));
    t.deepEqual(violations, [], `seed ${seed}`);
    for (const name of run.reached) missing.delete(name);
  }
  t.deepEqual([...missing], []);
});
