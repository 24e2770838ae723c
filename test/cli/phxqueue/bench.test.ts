// Runs `phxqueue bench` against a real store and gateway.
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { formatBars, Histogram } from '../../../src/ts/cli/phxqueue/histogram.js';
import { shareGateway } from '../../gateway/fixture.js';
import { fullTest } from '../../support/tiers.js';
import { PHXQUEUE, Run } from './fixture.js';

const api = shareGateway();
const start = (flags: string): Run => new Run(PHXQUEUE, ['bench', '--url', api.url, ...flags.split(' ')]);

/** Lists the named queues. The fixture also has a pub. */
async function queues(): Promise<{ name: string }[]> {
  return (await api.call('GET', '/v1/queues')).body.queues.filter(({ name }: { name: string }) => name !== 'pub-1');
}

/** Starts a long run with one message in flight, and resolves once its progress shows a delivery. */
async function startLongRun(flags: string): Promise<Run> {
  const run = start(`--duration 5m --in-flight 1 ${flags}`);
  while (!/ of 300 s, .* p99 \d/.test(run.stderr) && run.child.exitCode === null) await delay(50);
  return run;
}

test.serial('--json reports the settings and consistent counts, and the queue is gone afterwards', async (t) => {
  const [result] = (await start('--duration 3s --in-flight 5 --keys 2 --partitions 2 --size 1KiB --json').succeeded())
    .json;
  t.like(result, { body_bytes: 1024, in_flight: 5, keys: 2, partitions: 2, interrupted: false });
  for (const { buckets } of [result.stored, result.delivered]) {
    t.is(
      buckets.reduce((sum: number, { count }: { count: number }) => sum + count, 0),
      result.messages,
    );
  }
  t.deepEqual(await queues(), []);
});

fullTest('Ctrl-C prints the results so far and deletes the queue', async (t) => {
  const run = await startLongRun('--size 16');
  t.regex((await queues())[0]?.name ?? '', /^bench-/);
  run.child.kill('SIGINT');
  const { stdout } = await run.succeeded();
  for (const line of [/^[\d,]+ messages\/s \([1-9]/, /^stored +[\d.]+ ms/m, /<= [\d.]+ ms +[\d.]+ % +#{40}$/m]) {
    t.regex(stdout, line);
  }
  t.deepEqual(await queues(), []);
});

fullTest('a failed call ends the run with an error and no figures', async (t) => {
  const run = await startLongRun('--json');
  await api.call('DELETE', `/v1/queues/${(await queues())[0]?.name}`);
  t.like(await run.ended(), { status: 1, stdout: '' });
  t.regex(run.stderr, /^error: .*bench-/m);
});

for (const flags of ['--size 15', '--size 1MiB', '--duration 0', '--url localhost:1']) {
  test(`"${flags}" is wrong usage`, async (t) => {
    const run = await start(flags).ended();
    t.like(run, { status: 2, stdout: '' });
    t.regex(run.stderr, /must be|not a URL/);
  });
}

test('a histogram has the buckets from its first sample to its last', (t) => {
  const histogram = new Histogram();
  t.deepEqual(histogram.summary(), { p50_ms: null, p90_ms: null, p99_ms: null, max_ms: null, buckets: [] });
  for (const time_ms of [0.9, 1, 1, 4]) histogram.record(time_ms);
  t.like(histogram.summary(), { p50_ms: 1 });
  t.deepEqual(formatBars(histogram.summary()), [
    `     <= 1 ms   75.0 %  ${'#'.repeat(40)}`,
    '     <= 2 ms    0.0 %',
    `     <= 5 ms   25.0 %  ${'#'.repeat(14)}`,
  ]);
});
