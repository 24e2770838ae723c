/** What the stores themselves say at the end of a fault test: that what went in came out, on every replica. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { TOPIC_QUEUES } from '../../harness/local_cluster.js';
import { fetchReconciliationReport, reconcile } from '../../src/ts/cli/store_tool/reconcile.js';
import type { Addr } from '../../src/ts/protocol/messages.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import type { ReconciliationReport, ReportedQueue } from '../../src/ts/store/reconciliation/report.js';
import { assertBalanced, type Deployment, SETTLE_WITHIN_MS } from './fixture.js';

/** What one round remembers is compared in the next one, and acknowledgements travel in between. */
const ROUNDS = 4;
const POLL_MS = 100;
/** The one that the consumers of a cluster fetch for. */
const CONSUMER_GROUP = 1;

type Reports = (ReconciliationReport | string)[];
type Ask = (queue_id: number | null) => Promise<Reports>;

/**
 * All acknowledged items arrive, every key is in order, and each replica says that its queues hold the same items as those of
 * the others, and that each of them was handed out and acknowledged, none unaccounted for.
 */
export async function assertReconciled(
  t: ExecutionContext,
  { cluster, ledger }: Pick<Deployment, 'cluster' | 'ledger'>,
  acknowledged: number,
): Promise<void> {
  await assertBalanced(t, ledger, acknowledged);
  const client = new RpcClient();
  try {
    let items = 0;
    for (const replicas of cluster.replica_sets) {
      items += await assertStore(
        t,
        client,
        replicas.map((replica) => cluster.storeAddress(replica)),
      );
    }
    t.true(items >= acknowledged, `${items} items in the queues`);
  } finally {
    await client.close();
  }
}

/** The replicas of one store agree; resolves to how many items there are in its queues. */
async function assertStore(t: ExecutionContext, client: RpcClient, addresses: readonly Addr[]): Promise<number> {
  const ask: Ask = (queue_id) =>
    Promise.all(addresses.map((address) => fetchReconciliationReport(client, address, queue_id)));
  const before = roundsOf(await ask(null));
  t.true(
    before.every((rounds) => rounds >= 0),
    'every replica answers',
  );
  t.is(await until(async () => disagreement(await queuesOf(ask))), null);
  const items = (await queuesOf(ask)).reduce((sum, [queue]) => sum + (queue?.items ?? 0), 0);
  const stillness = async (): Promise<string | null> => {
    const rounds = roundsOf(await ask(null));
    return rounds.every((count, replica) => count >= (before[replica] ?? 0) + ROUNDS) ? null : `${rounds} rounds`;
  };
  t.is(await until(stillness), null);
  const lines: string[] = [];
  const code = await reconcile({ client, addresses, queue_id: null, print: (line) => lines.push(line) });
  t.is(code, 0, lines.join('\n'));
  t.is(lines.at(-1), 'clean');
  const unaccounted = (await ask(null)).map((report) => (typeof report === 'string' ? null : report.unaccounted));
  t.deepEqual(
    unaccounted,
    addresses.map(() => 0),
  );
  return items;
}

/** How many rounds each replica has made; -1 for one that does not answer. */
function roundsOf(reports: Reports): number[] {
  return reports.map((report) => (typeof report === 'string' ? -1 : report.rounds));
}

/** The account of each queue on each replica; a replica that does not have the queue is left out. */
function queuesOf(ask: Ask): Promise<ReportedQueue[][]> {
  return Promise.all(
    Array.from({ length: TOPIC_QUEUES }, async (_, queue_id) =>
      (await ask(queue_id)).flatMap((report) => (typeof report === 'string' ? [] : (report.queue ?? []))),
    ),
  );
}

/** What does not agree (yet), or null. */
function disagreement(queues: readonly (readonly ReportedQueue[])[]): string | null {
  for (const replicas of queues) {
    const [first] = replicas;
    if (first === undefined) continue;
    for (const { queue_id, items, digest, consumer_groups } of replicas) {
      const here = `queue ${queue_id}: ${items} items ${digest}`;
      if (digest !== first.digest || items !== first.items) return `${here}, elsewhere ${first.items} ${first.digest}`;
      for (const group of consumer_groups) {
        if (group.consumer_group === CONSUMER_GROUP && group.digest !== digest)
          return `${here}, group ${group.consumer_group}: ${group.items} ${group.digest}`;
      }
    }
  }
  return null;
}

/** Waits until nothing is amiss; what still is after the time that a cluster has to settle. */
async function until(amiss: () => Promise<string | null>): Promise<string | null> {
  const deadline_ms = performance.now() + SETTLE_WITHIN_MS;
  for (;;) {
    const found = await amiss();
    if (found === null || performance.now() > deadline_ms) return found;
    await delay(POLL_MS);
  }
}
