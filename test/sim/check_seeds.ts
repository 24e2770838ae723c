import type { ExecutionContext } from 'ava';
import { type CampaignOptions, type CampaignResult, runCampaign, SEED_TIMEOUT_MS } from './campaign.js';
import { replayCommand, SIMULATORS } from './simulators.js';

type Seeds = Pick<CampaignOptions, 'simulator' | 'from' | 'count' | 'processes'> &
  Partial<Pick<CampaignOptions, 'faults_ms' | 'replays' | 'until'>>;

/** Runs a range of seeds, and asserts that they break no rule, differ from each other and make progress. */
export async function checkSeeds(t: ExecutionContext, seeds: Seeds): Promise<CampaignResult> {
  const { simulator, faults_ms = SIMULATORS[simulator].faults_ms } = seeds;
  const failures: string[] = [];
  t.timeout(SEED_TIMEOUT_MS);
  const result = await runCampaign({
    ...seeds,
    faults_ms,
    bail: false,
    onFailure: (seed, message) => failures.push(`${message}; replay: ${replayCommand(simulator, seed, faults_ms)}`),
    onProgress: () => t.timeout(SEED_TIMEOUT_MS),
  });
  t.deepEqual(failures, []);
  if (seeds.until === undefined) t.is(result.seeds, seeds.count);
  t.is(new Set(result.hashes.values()).size, result.seeds, 'different seeds produce different traces');
  const floor = result.seeds * SIMULATORS[simulator].acknowledged_floor;
  t.true(
    result.acknowledged > floor,
    `the checks need more than ${floor} acknowledged writes, not ${result.acknowledged}`,
  );
  return result;
}
