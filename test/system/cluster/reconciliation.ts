/** Ends a fault test by checking the stores' own reconciliation: every appended item must have been delivered. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { type LocalCluster, TOPIC_QUEUES } from '../../../harness/local_cluster.js';
import { fetchReconciliationReport, reconcile } from '../../../src/ts/cli/store_tool/reconcile.js';
import type { Addr } from '../../../src/ts/protocol/messages.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import type { ReconciliationReport, ReportedQueue } from '../../../src/ts/store/numbered/reconciliation/report.js';
import { assertBalanced, type Deployment, SETTLE_WITHIN_MS } from './fixture.js';

/**
 * The number of reconciliation rounds to wait for. A store reconciles periodically, and each round compares the digests
 * (checksums of a queue's items) that the previous round recorded. The last acknowledgements must also replicate first,
 * so one round is not enough.
 */
const ROUNDS = 4;
const POLL_MS = 100;
/** The consumer group of the cluster's consumers. */
const CONSUMER_GROUP = 1;

type Reports = (ReconciliationReport | string)[];
type FetchReports = (queue_id: number | null) => Promise<Reports>;

/**
 * Asserts that every acknowledged item is delivered in key order, that all replicas hold the same items, and that each
 * replica accounts for every item as delivered and acknowledged.
 */
export async function assertReconciled(
  t: ExecutionContext,
  { cluster, ledger }: Pick<Deployment, 'cluster' | 'ledger'>,
  acknowledged: number,
): Promise<void> {
  await assertBalanced(t, ledger, acknowledged);
  const items = await assertReplicasAgree(t, cluster);
  t.true(items >= acknowledged, `${items} items in the queues`);
}

/** Asserts that the reconciliation of every replica is clean. Returns the number of items in the queues of pubs. */
export async function assertReplicasAgree(t: ExecutionContext, cluster: LocalCluster): Promise<number> {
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
    return items;
  } finally {
    await client.close();
  }
}

/** Asserts that the replicas of one store agree. Returns the number of items in the store's queues. */
async function assertStore(t: ExecutionContext, client: RpcClient, addresses: readonly Addr[]): Promise<number> {
  const fetchReports: FetchReports = (queue_id) =>
    Promise.all(addresses.map((address) => fetchReconciliationReport(client, address, queue_id)));
  const before = roundsOf(await fetchReports(null));
  t.true(
    before.every((rounds) => rounds >= 0),
    'every replica answers',
  );
  t.is(await waitForNoProblem(async () => findMismatch(await queuesOf(fetchReports))), null);
  const items = (await queuesOf(fetchReports)).reduce((sum, [queue]) => sum + (queue?.items ?? 0), 0);
  const missingRounds = async (): Promise<string | null> => {
    const rounds = roundsOf(await fetchReports(null));
    return rounds.every((count, replica) => count >= (before[replica] ?? 0) + ROUNDS) ? null : `${rounds} rounds`;
  };
  t.is(await waitForNoProblem(missingRounds), null);
  const lines: string[] = [];
  const code = await reconcile({ client, addresses, queue_id: null, print: (line) => lines.push(line) });
  t.is(code, 0, lines.join('\n'));
  t.is(lines.at(-1), 'clean');
  const unaccounted = (await fetchReports(null)).map((report) =>
    typeof report === 'string' ? null : report.unaccounted,
  );
  t.deepEqual(
    unaccounted,
    addresses.map(() => 0),
  );
  return items;
}

/** Returns each replica's number of reconciliation rounds, or -1 if the replica did not answer. */
function roundsOf(reports: Reports): number[] {
  return reports.map((report) => (typeof report === 'string' ? -1 : report.rounds));
}

/** Returns the reports by queue and replica. Replicas that do not have a queue are omitted. */
function queuesOf(fetchReports: FetchReports): Promise<ReportedQueue[][]> {
  return Promise.all(
    Array.from({ length: TOPIC_QUEUES }, async (_, queue_id) =>
      (await fetchReports(queue_id)).flatMap((report) => (typeof report === 'string' ? [] : (report.queue ?? []))),
    ),
  );
}

/** Describes the first mismatch between digests. Returns null if there is none. */
function findMismatch(queues: readonly (readonly ReportedQueue[])[]): string | null {
  for (const replicas of queues) {
    const [first] = replicas;
    if (first === undefined) continue;
    for (const { queue_id, items, digest, consumer_groups } of replicas) {
      const summary = `queue ${queue_id}: ${items} items ${digest}`;
      if (digest !== first.digest || items !== first.items)
        return `${summary}, but another replica has ${first.items} ${first.digest}`;
      for (const group of consumer_groups) {
        if (group.consumer_group === CONSUMER_GROUP && group.digest !== digest)
          return `${summary}, group ${group.consumer_group}: ${group.items} ${group.digest}`;
      }
    }
  }
  return null;
}

/** Polls until `findProblem` returns null or time runs out. Returns its last result. */
async function waitForNoProblem(findProblem: () => Promise<string | null>): Promise<string | null> {
  const deadline_ms = performance.now() + SETTLE_WITHIN_MS;
  for (;;) {
    const found = await findProblem();
    if (found === null || performance.now() > deadline_ms) return found;
    await delay(POLL_MS);
  }
}
