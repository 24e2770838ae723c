/** What replay.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { reconcile } from '../../../../src/ts/cli/store_tool/reconcile.js';
import { type ReplayOptions, replay } from '../../../../src/ts/cli/store_tool/replay.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { NO_LEADER_BALANCING } from '../../../support/topic_settings.js';
import { Caller } from '../../caller.js';
import { NO_CURSOR } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

/** The queue that the tests use. */
export const QUEUE = 3;

/** Avoids master changes, because a new master would not know the latest deliveries and acknowledgements. */
export const STABLE_MASTERS = { store_paxos_master_lease: 3_000, ...NO_LEADER_BALANCING };

interface Setup {
  readonly cluster: StoreCluster;
  readonly caller: Caller;
  readonly client: RpcClient;
}

/** Starts three replicas with these topic settings. */
export async function setUp(t: ExecutionContext, topic = {}): Promise<Setup> {
  const cluster = await StoreCluster.start(t, { replicas: 3, topic });
  const client = new RpcClient();
  t.teardown(() => client.close());
  return { cluster, client, caller: new Caller(t, cluster) };
}

/** Fetches and acknowledges all items, and returns their cursors. */
export async function consume(caller: Caller): Promise<bigint[]> {
  const cursors: bigint[] = [];
  let { items, next_cursor_id } = await caller.get(QUEUE, NO_CURSOR, NO_CURSOR);
  while (items.length > 0) {
    cursors.push(...items.map(({ cursor_id }) => cursor_id));
    ({ items, next_cursor_id } = await caller.get(QUEUE, next_cursor_id, next_cursor_id));
  }
  return cursors;
}

/**
 * Runs the store tool's `replay` command until it succeeds, and returns its output lines. An empty `request` only asks
 * for the progress of earlier replays.
 */
export async function tool({ cluster, client }: Setup, request: ReplayOptions['request']): Promise<string[]> {
  let lines: string[] = [];
  await cluster.until('the tool is answered', async () => {
    lines = [];
    return (await replay({ client, addresses: cluster.addresses, request, print: (line) => lines.push(line) })) === 0;
  });
  return lines;
}

/**
 * Asserts that reconciliation, the store's comparison of delivered with appended items, is clean: it found no mismatch,
 * and no consumer group moved past items without that comparison ("not tracked").
 */
export async function clean(t: ExecutionContext, { cluster, client }: Setup): Promise<void> {
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  t.is(await reconcile({ client, addresses: cluster.addresses, queue_id: QUEUE, print }), 0, lines.join('\n'));
  t.false(
    lines.some((line) => line.includes('items were not tracked')),
    lines.join('\n'),
  );
}

/** Waits until all acknowledgements are replicated. */
export async function replicated(cluster: StoreCluster): Promise<void> {
  await cluster.until('acknowledgements are replicated', () => {
    return [0, 1, 2].every((i) => cluster.store(i).cursors_waiting === 0);
  });
}
