/**
 * Uses all features at once on two stores of real nodes, through seeded faults. `PHXQUEUE_TEST_FAULTS` changes the
 * number of faults, which is rounded up to whole rounds.
 */
import { rmSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import type { Client } from '../../src/ts/client.js';
import type { ClusterJson, ReconciliationJson } from '../../src/ts/gateway/cluster/schemas.js';
import { request } from '../serve/fixture.js';
import { Random } from '../sim/random.js';
import { SEED } from '../support/seeded.js';
import { fullTest } from '../support/tiers.js';
import { assertEventually } from '../support/waiting.js';
import { injectRound } from './faults.js';
import { Findings } from './findings.js';
import type { Campaign } from './setup.js';

const FAULTS = Number(process.env['PHXQUEUE_TEST_FAULTS'] ?? 200);
const TIMEOUT_MS = 120 * 60_000;

fullTest(`all features keep their guarantees through ${FAULTS} faults`, async (t) => {
  t.timeout(TIMEOUT_MS);
  // A tier that skips the test does not load the AWS SDK and the PostgreSQL driver.
  const { startCampaign } = await import('./setup.js');
  const findings = new Findings();
  t.teardown(() => {
    if (t.passed) rmSync(findings.folder, { recursive: true });
    else console.error([...findings.violations, `The campaign's logs are in ${findings.folder}`].join('\n'));
  });
  const campaign = await startCampaign(t, new Random(SEED + 1), findings);
  const { nodes, workers, loads } = campaign;
  try {
    await injectFaults(campaign, findings).finally(() => Promise.all(loads.map((load) => load.stop())));
    t.log(cyclesOf(campaign));
    // A workload that has failed leaves its messages behind.
    if (findings.violations.length === 0) await checkEnd(t, campaign);
  } finally {
    await Promise.all(workers.map((worker) => worker.kill()));
    await nodes.end(nodes.all, 'SIGKILL');
  }
  t.deepEqual(findings.violations, []);
});

async function injectFaults(campaign: Campaign, findings: Findings): Promise<void> {
  const { loads } = campaign;
  const random = new Random(SEED);
  for (let faults = 0; faults < FAULTS; ) {
    faults += await injectRound(campaign, random, findings);
    await Promise.all(loads.map((load) => load.endRound()));
    findings.note(`${faults} faults; ${cyclesOf(campaign)}`);
  }
}

async function checkEnd(t: ExecutionContext, { nodes, loads, client }: Campaign): Promise<void> {
  const get = <Reply>(path: string): Promise<Reply> => request<Reply>(nodes.all, 'GET', path);
  await assertEventually(t, () => backlogs(client), []);
  for (const load of loads) await load.check();
  await assertEventually(t, async () => (await get<ClusterJson>('/v1/cluster')).health.status, 'healthy');
  await assertEventually(t, async () => (await get<ReconciliationJson>('/v1/cluster/reconcile')).verdict, 'clean');
}

/** Resolves to the consumer groups that have not drained, with their counts. */
async function backlogs(client: Client): Promise<object[]> {
  return (await client.listQueues()).flatMap(({ name: queue, groups, bytes, waitingSends = 0 }) =>
    groups.flatMap(({ name: group, ready, inFlight, delayed, dead }) => {
      const counts = { ready, inFlight, delayed, dead, bytes, waitingSends };
      return Object.values(counts).every((count) => count === 0) ? [] : [{ queue, group, ...counts }];
    }),
  );
}

function cyclesOf({ loads }: Campaign): string {
  return `cycles: ${loads.map(({ name, cycles }) => `${name} ${cycles}`).join(', ')}`;
}
