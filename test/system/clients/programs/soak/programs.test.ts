/** Generated handlers keep the rules of workflows in every client, through wakes, stops, kills and a full disk. */
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import type * as Testing from '../../../../../src/ts/testing.js';
import { releaseBuild } from '../../../../compat/release_build.js';
import { sharedServer } from '../../../../support/node.js';
import { SEED } from '../../../../support/seeded.js';
import { TEST_TIMEOUT_MS } from '../../../../support/waiting.js';
import { type Report, runCampaign } from '../campaign.js';
import { findDifferentPaths, findDifferentValues, findRepeatedActions } from '../checker.js';
import { CLIENTS, nodeWorker } from '../worker_process.js';

const SIZE = { waves: 18, wave_size: 10 };
/** The reasons for which a program may become a dead letter: its own failures, its time limits and killed workers. */
const EXPECTED_REASON = /planned failure|did not finish within|lease.*expired|abort/;

const url = await sharedServer();

/** Starts a node of a released version, and resolves to its URL. */
async function startRelease(t: ExecutionContext, version: '0.4.0' | '0.5.0'): Promise<string> {
  const testing = join(await releaseBuild(version), 'dist', 'src', 'ts', 'testing.js');
  const { startServer }: typeof Testing = await import(pathToFileURL(testing).href);
  const server = await startServer();
  t.teardown(server.stop);
  return server.url;
}

function assertCommonRules(t: ExecutionContext, { events, statuses }: Report): void {
  const count = (wanted: string): number => events.filter(({ event }) => event === wanted).length;
  const runs = new Set(events.map(({ run }) => run)).size - 1;
  t.log(`${statuses.length} programs, ${runs} runs, ${count('begin')} actions, ${count('error')} errors`);
  t.true(runs > statuses.length, 'some handlers have run again');
  t.deepEqual(findDifferentValues(events), []);
  t.deepEqual(findRepeatedActions(events), []);
  const unexpected = statuses.filter(({ state, reason = '' }) => state === 'dead' && !EXPECTED_REASON.test(reason));
  t.deepEqual(unexpected, []);
  t.deepEqual(
    events.filter(({ code }) => code === 'workflow_diverged' || code === 'steps_changed'),
    [],
  );
}

for (const { name, command, has_branches, can_run } of CLIENTS) {
  const declare = can_run ? test.serial : test.serial.skip;
  declare(`${name}: every run takes the same path, and only a kill repeats an action that has succeeded`, async (t) => {
    t.timeout(5 * TEST_TIMEOUT_MS);
    const plan = { seed: SEED, commands: [command, command], has_branches, has_new_calls: true, ...SIZE } as const;
    const report = await runCampaign(t, url, { has_error_fields: true, ...plan });
    t.deepEqual(findDifferentPaths(report.events), []);
    assertCommonRules(t, report);
  });

  declare(`${name}: a strict worker takes no unchanged handler for one whose steps have changed`, async (t) => {
    t.timeout(5 * TEST_TIMEOUT_MS);
    const dialect = { has_branches, has_new_calls: true, has_error_fields: true };
    const plan = { seed: SEED, commands: [command, command], is_strict: true, ...dialect, ...SIZE } as const;
    const report = await runCampaign(t, url, { ...plan, waves: 6 });
    t.deepEqual(findDifferentPaths(report.events), []);
    assertCommonRules(t, report);
  });

  // The added step may change the winner of a race, so the paths of the two versions may differ.
  declare(`${name}: no workflow diverges in a deployment that adds a step to each catch`, async (t) => {
    t.timeout(5 * TEST_TIMEOUT_MS);
    const dialect = { has_branches, has_new_calls: true, has_error_fields: true };
    const plan = { seed: SEED, commands: [command, command], has_deployment: true, ...dialect, ...SIZE } as const;
    const report = await runCampaign(t, url, { ...plan, waves: 9 });
    t.true(report.events.some(({ event }) => event === 'added'));
    assertCommonRules(t, report);
  });
}

test.serial('workers of release 0.5.0 and of this one share a group, and take the same paths', async (t) => {
  t.timeout(10 * TEST_TIMEOUT_MS);
  const commands = [nodeWorker(resolve('.')), nodeWorker(await releaseBuild('0.5.0'))] as const;
  const plan = { seed: SEED, commands, has_branches: true, has_new_calls: true, ...SIZE, waves: 9 };
  const report = await runCampaign(t, url, plan);
  t.deepEqual(findDifferentPaths(report.events), []);
  assertCommonRules(t, report);
});

test.serial('a node of release 0.5.0 records the failures of a worker of this release', async (t) => {
  t.timeout(10 * TEST_TIMEOUT_MS);
  const worker = nodeWorker(resolve('.'));
  const dialect = { has_branches: true, has_new_calls: true };
  const plan = { seed: SEED, commands: [worker, worker], waves: 3, wave_size: 10, ...dialect } as const;
  const report = await runCampaign(t, await startRelease(t, '0.5.0'), plan);
  t.deepEqual(findDifferentPaths(report.events), []);
  assertCommonRules(t, report);
});

test.serial('workers of release 0.4.0 and of this one share a group, and see the same values', async (t) => {
  t.timeout(10 * TEST_TIMEOUT_MS);
  const commands = [nodeWorker(resolve('.')), nodeWorker(await releaseBuild('0.4.0'))] as const;
  const dialect = { has_branches: true, has_new_calls: false };
  const report = await runCampaign(t, url, {
    seed: SEED,
    commands,
    is_second_old: true,
    ...dialect,
    ...SIZE,
    waves: 9,
  });
  assertCommonRules(t, report);
  const has_refused = report.events.some(({ error }) => String(error?.[1]).includes('is recorded as a failure'));
  t.true(has_refused, 'the old worker has met a recorded failure, and has not taken it for a value');
});

test.serial('programs without new calls run against a node of release 0.4.0', async (t) => {
  t.timeout(10 * TEST_TIMEOUT_MS);
  const worker = nodeWorker(resolve('.'));
  const dialect = { has_branches: true, has_new_calls: false };
  const plan = { seed: SEED, commands: [worker, worker], waves: 3, wave_size: 10, ...dialect } as const;
  assertCommonRules(t, await runCampaign(t, await startRelease(t, '0.4.0'), plan));
});
