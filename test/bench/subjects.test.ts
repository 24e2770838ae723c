// Tests the cluster benchmarks: checks the JSON of short runs against docs/internals/benchmarks.md, and tests the
// command line and the helpers separately. The quick tier runs only `enqueue`, as a smoke test.
import { spawn, spawnSync } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { measureClosedLoop } from '../../bench/common/calls.js';
import { latenciesOf } from '../../bench/common/latencies.js';
import { Options } from '../../bench/common/options.js';
import { moduleOf, selfTimes } from '../../bench/common/profile.js';
import type { Report } from '../../bench/common/report.js';
import { METRIC_KEYS, NO_COST, NO_LATENCIES, type Row } from '../../bench/common/row.js';
import { stolenPercent, ticksIn } from '../../bench/common/stolen_time.js';
import { goalResults } from '../../bench/common/targets.js';
import { until } from '../../bench/common/until.js';
import { chartOf } from '../../bench/report/chart.js';
import { resultsOf, summaryOf, withGenerated } from '../../bench/report/tables.js';
import { driftOf, growthPercent, type Minute } from '../../bench/soak/minutes.js';
import { UsageError } from '../../src/ts/common/command_line.js';
import { fullTest } from '../support/tiers.js';
import { temporaryFolder } from '../wal/fixture.js';

const ENGINE = ['--engine', 'portable'];
const BRIEFLY = ['--window', '50', '--seconds', '1', '--warm-up', '0.5', '--queues', '4'];

function run(t: ExecutionContext, subject: string, args: readonly string[]): { report: Report; stdout: string } {
  const json = join(temporaryFolder(t), 'report.json');
  const command = [`dist/bench/${subject}.js`, ...ENGINE, ...args, '--json', json];
  const { status, stdout, stderr } = spawnSync(process.execPath, command, { encoding: 'utf8' });
  t.is(status, 0, stderr);
  t.true(stderr.includes(`${subject}: portable`), 'the benchmark reports its progress');
  return { report: JSON.parse(readFileSync(json, 'utf8')), stdout };
}

function checkSchema(t: ExecutionContext, report: Report, subject: string): void {
  t.deepEqual(Object.keys(report).sort(), [
    'machine',
    'options',
    'raw',
    'rows',
    'skipped',
    'subject',
    'targets',
    'version',
  ]);
  t.is(report.version, 2);
  t.is(report.subject, subject);
  for (const value of Object.values(report.raw)) t.true(value > 0);
  const named = ['case', 'concurrency', 'engine', 'failed', 'payload_bytes', 'subject'];
  for (const { details, ...row } of report.rows) {
    for (const detail of Object.values(details ?? {})) t.true(Number.isFinite(detail));
    t.deepEqual(Object.keys(row).sort(), [...named, ...METRIC_KEYS].sort());
    t.is(row.subject, subject);
    t.is(row.engine, 'portable');
    // On a busy machine a Get can fail during a master change, and is retried.
    t.true(row.failed === 0 || subject === 'dequeue', `${row.failed} calls failed`);
    t.true((row.items_per_s ?? 0) > 0);
    for (const key of METRIC_KEYS) t.true(row[key] === null || Number.isFinite(row[key]), key);
  }
  for (const { goal, ratio, met } of report.targets) t.is(met, ratio === null || ratio >= 1, `${goal}`);
}

fullTest('the tls benchmark compares each workload with TLS and keys to the plain one', (t) => {
  const { report } = run(t, 'tls', ['--window', '10', '--rounds', '1', '--seconds', '1']);
  checkSchema(t, report, 'tls');
  t.deepEqual(
    report.rows.map((row) => row.case),
    ['send, plain', 'send, TLS and keys', 'cycle, plain', 'cycle, TLS and keys'],
  );
  t.is(report.targets.length, 2);
});

fullTest('the enqueue benchmark reports a row for each load, the goals and the profiles', (t) => {
  const rows = ['--concurrency', '1', '--window', '100', '--seconds', '0.5', '--warm-up', '0.5'];
  const { report, stdout } = run(t, 'enqueue', [...rows, '--profile']);
  checkSchema(t, report, 'enqueue');
  t.deepEqual(
    report.rows.map((row) => `${row.case} ${row.concurrency}`),
    ['single 1', 'window 100', 'load 0.5 0'],
  );
  for (const { p50_ms, p99_ms, p999_ms } of report.rows) {
    t.true((p50_ms ?? 0) > 0 && (p99_ms ?? 0) >= (p50_ms ?? 0) && (p999_ms ?? 0) >= (p99_ms ?? 0));
  }
  t.true(report.targets.length >= 4);
  t.regex(stdout, /hardware baseline: write and sync/);
  t.regex(stdout, /CPU time per item: the leading store, [1-9]\d* items/);
  t.regex(stdout, /CPU time per item: this process, [1-9]\d* items/);
  t.is(stdout.match(/^all +[1-9]\d* +100\.0$/gm)?.length, 4);
});

fullTest('the dequeue benchmark drains the backlog with raw Gets and through the consumer', (t) => {
  const { report } = run(t, 'dequeue', ['--items', '4000', '--batch', '500', '--queues', '4', '--warm-up', '0.1']);
  checkSchema(t, report, 'dequeue');
  t.deepEqual(
    report.rows.map((row) => `${row.case} ${row.concurrency}`),
    ['get 4', 'handler 4'],
  );
});

fullTest('the e2e benchmark measures latency at fixed concurrency, a fixed rate and half the peak rate', (t) => {
  const { report } = run(t, 'e2e', [...BRIEFLY, '--rate', '100', '--batch', '2']);
  checkSchema(t, report, 'e2e');
  t.deepEqual(
    report.rows.map((row) => `${row.case} ${row.concurrency}`),
    ['window 50', '100/s 0', 'load 0.5 0'],
  );
  for (const { p50_ms, details } of report.rows)
    t.true((p50_ms ?? 0) > 0 && (details?.['acknowledged_p50_ms'] ?? 0) > 0);
});

fullTest('the footprint benchmark reports memory with unread items', (t) => {
  const { report } = run(t, 'footprint', ['--items', '20000', '--unread', '4000', '--only', 'memory']);
  checkSchema(t, report, 'footprint');
  t.true((report.rows[0]?.store_rss_mib ?? 0) > 10);
  t.true((report.rows[0]?.details?.['settled_rss_mib'] ?? 0) > 10);
  t.true((report.rows[0]?.written_per_payload_byte ?? 0) > 1);
});

fullTest('the recovery benchmark measures the catch-up and the restart of a replica', (t) => {
  const filling = ['--items', '20000', '--batch', '200', '--queues', '2', '--groups', '2'];
  const { report } = run(t, 'recovery', [...filling, '--turns', '--only', 'absence']);
  t.deepEqual(
    report.rows.map((row) => row.case),
    ['catch up, nothing read', 'restart, nothing read'],
  );
  for (const { store_turn_ms, store_callback_ms } of report.rows)
    t.false([store_turn_ms, store_callback_ms].includes(null));
});

fullTest('the lock benchmark measures acquisitions, renewals and reads', (t) => {
  const { report } = run(t, 'lock', ['--concurrency', '2', '--seconds', '0.2', '--warm-up', '0.1']);
  checkSchema(t, report, 'lock');
  t.deepEqual(
    report.rows.map((row) => row.case),
    ['acquire', 'renew', 'read'],
  );
});

fullTest('the soak benchmark prints each interval and reports the drift', (t) => {
  const { report, stdout } = run(t, 'soak', ['--minutes', '0.1', '--window', '20', '--queues', '2']);
  checkSchema(t, report, 'soak');
  t.true((stdout.match(/items\/s, RSS (\d+\.\d ){3}MiB, \d+ \d+ \d+ files, disk/g)?.length ?? 0) > 3);
  t.regex(stdout, /yardstick [1-9][\d,]* µs/);
  t.is(report.rows[0]?.details?.['not_handled'], 0);
  t.is(report.targets.length, 5);
});

fullTest('an interrupted benchmark stops its servers and removes its files', async (t) => {
  const folder = temporaryFolder(t);
  const child = spawn(process.execPath, ['dist/bench/idle.js', ...ENGINE, '--groups', '2'], {
    env: { ...process.env, TMPDIR: folder },
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  t.teardown(() => child.kill('SIGKILL'));
  const exited = once(child, 'exit');
  const findServers = (): string[] =>
    readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('store_main.pid'));
  await until(async () => (findServers().length === 3 ? true : null));
  const servers = findServers().map((name) => Number(readFileSync(join(folder, name), 'utf8')));
  // Two signals arrive on Ctrl-C: one from the terminal and one from the launcher.
  child.kill('SIGINT');
  child.kill('SIGTERM');
  t.deepEqual(await exited, [130, null]);
  t.deepEqual(readdirSync(folder), []);
  for (const pid of servers) t.throws(() => process.kill(pid, 0), { code: 'ESRCH' });
});

fullTest('the bare benchmark reports a row without failures for each load', (t) => {
  const json = join(temporaryFolder(t), 'report.json');
  const load = ['--concurrency', '1,3', '--window', '2000', '--rate', '5000', '--grow'];
  const args = [...load, '--seconds', '0.3', '--json', json];
  const { status, stderr } = spawnSync(process.execPath, ['dist/bench/bare.js', ...args], { encoding: 'utf8' });
  t.is(status, 0, stderr);
  const { rows }: Report = JSON.parse(readFileSync(json, 'utf8'));
  t.deepEqual(
    rows.map((row) => [row.case, row.concurrency, row.failed]),
    [
      ['single, growing', 1, 0],
      ['single, growing', 3, 0],
      ['window, growing', 2_000, 0],
      ['5000/s, growing', 0, 0],
    ],
  );
  for (const { items_per_s } of rows) t.true((items_per_s ?? 0) > 0);
});

test('an invalid command line exits with code 2 and names the problem', (t) => {
  const wrong = (args: readonly string[]): string => {
    const { status, stderr } = spawnSync(process.execPath, ['dist/bench/enqueue.js', ...args], { encoding: 'utf8' });
    t.is(status, 2);
    return stderr;
  };
  t.regex(wrong(['--engine', 'fast']), /^--engine must be native, portable or both, not fast\n/);
  t.regex(wrong(['--nothing']), /--nothing/);
  const { status, stdout } = spawnSync(process.execPath, ['dist/bench/dequeue.js', '--help'], { encoding: 'utf8' });
  t.is(status, 0);
  t.regex(stdout, /^usage: npm run bench -- dequeue/);
});

test('validates option values', (t) => {
  const usage = { subject: 'x', about: '', options: { size: '100', seconds: '4', window: '', profile: '' } } as const;
  const message = (...args: string[]): string =>
    t.throws(() => new Options(usage, args), { instanceOf: UsageError }).message;
  t.is(message('--size', '1.5'), '--size must be an integer from 1 to 1048576, not 1.5');
  t.is(message('--size', '1,'), '--size must be an integer from 1 to 1048576, not nothing');
  t.is(message('--seconds', '1,2'), '--seconds must be one number, not 1,2');
  t.is(message('--seconds', '0'), '--seconds must be a number from 0.01 to 3600, not 0');
  t.regex(message('--batch', '3'), /batch/, 'an option of another benchmark is rejected');
  const options = new Options(usage, ['--size', '1,2', '--profile']);
  t.deepEqual(options.numbers('size'), [1, 2]);
  t.is(options.number('seconds'), 4);
  t.deepEqual(options.numbers('window'), []);
  t.true(options.flag('profile'));
});

test('compares each goal only with the rows of its workload', (t) => {
  const row: Row = {
    ...NO_COST,
    ...NO_LATENCIES,
    subject: 'enqueue',
    engine: 'native',
    case: 'single',
    payload_bytes: 100,
    concurrency: 1,
    items_per_s: 1_900,
    p50_ms: 2.1,
    failed: 0,
  };
  const reached = goalResults([row, { ...row, payload_bytes: 99 }, { ...row, case: 'window' }]);
  t.deepEqual(
    reached.map(({ key, ratio }) => [key, ratio]),
    [
      ['items_per_s', 2],
      ['p50_ms', 0.5],
    ],
  );
});

test('sums the self time of a profile by module, without idle time', (t) => {
  const frame = (functionName: string, url: string) => ({ functionName, url });
  const nodes = [
    { id: 1, callFrame: frame('a', 'file:///x/dist/src/ts/store/numbered/get/get.js') },
    { id: 2, callFrame: frame('b', 'file:///x/dist/src/ts/store/numbered/get/get.js') },
    { id: 3, callFrame: frame('(idle)', '') },
    { id: 4, callFrame: frame('writev', '') },
    { id: 5, callFrame: frame('c', 'file:///x/node_modules/undici/lib/pool.js') },
  ];
  const profile = { nodes, samples: [1, 2, 3, 4, 5, 1], timeDeltas: [10, 20, 1_000, 5, 4, 1] };
  t.deepEqual(selfTimes(profile, moduleOf), [
    { name: 'store/numbered/get/get', us: 31 },
    { name: '(native code)', us: 5 },
    { name: 'undici', us: 4 },
  ]);
});

test('a measurement lasts until a call has ended, so that a stall gives a low rate', async (t) => {
  const period = new EventEmitter();
  const stall = once(period, 'start').then(() => delay(50));
  const { items_per_s } = await measureClosedLoop({
    callers: 1,
    seconds: 0.001,
    items: 1,
    payload_bytes: 1,
    servers: [],
    onStart: () => period.emit('start'),
    call: () => stall.then(() => delay(1, true)),
  });
  t.true(items_per_s > 0);
});

test('computes quantiles, which are null without samples', (t) => {
  t.deepEqual(latenciesOf([]), { p50_ms: null, p99_ms: null, p999_ms: null });
  t.deepEqual(latenciesOf([3, 1, 2]), { p50_ms: 2, p99_ms: 3, p999_ms: 3 });
  const from_zero_ms = Array.from({ length: 1_000 }, (_, number) => number / 1_000);
  t.deepEqual(latenciesOf(from_zero_ms), { p50_ms: 0.499, p99_ms: 0.989, p999_ms: 0.998 });
});

test('computes growth by linear regression, ignoring the first third of a soak', (t) => {
  t.is(growthPercent([5, 5, 5]), 0);
  t.is(growthPercent([9, 10, 11]), 20);
  t.is(growthPercent([7]), 0);
  const minute = (items_per_s: number, rss: number): Minute => {
    return { items_per_s, rss_mib: [rss, 100], fds: [9, 9], disk_mib: [1, 1], yardstick_us: 1 };
  };
  const drift = driftOf([minute(1, 1), minute(100, 99), minute(100, 101)]);
  t.deepEqual(drift, { rate_spread_percent: 0, rss_slope_percent: 2, fds_growth_percent: 0, disk_growth_percent: 0 });
});

test('a benchmark report replaces the tables in the docs, says where a peer wins, and yields a chart', (t) => {
  const row: Row = {
    ...NO_COST,
    ...NO_LATENCIES,
    subject: 'enqueue',
    engine: 'native',
    case: 'single',
    failed: 0,
    payload_bytes: 100,
    concurrency: 1,
    items_per_s: 1_900,
    p50_ms: 2.1,
  };
  const machine = { node: 'v20', processors: 2, processor: 'P' };
  const raw = { syncs_per_s: 1, sync_p50_ms: 1, round_trips_per_s: 1, round_trip_p50_ms: 1 };
  const rest = { version: 2, subject: 'report', options: {}, skipped: '' };
  const bare: Row = { ...row, subject: 'bare', engine: 'portable', items_per_s: 2_500 };
  const compared = (system: string, items_per_s: number, store_rss_mib: number): Row => {
    return { ...row, subject: 'peers', case: 'whole cycle', concurrency: 1_000, system, items_per_s, store_rss_mib };
  };
  const rows = [row, bare, compared('PhxQueue', 9_000, 150), compared('Other', 3_000, 50)];
  const report: Report = { ...rest, machine, raw, rows, targets: goalResults([row]) };
  const pages = Object.entries(resultsOf(report)).map(([path, parts]) => {
    const page = withGenerated(readFileSync(path, 'utf8'), parts);
    t.is(withGenerated(page, parts), page);
    return page.slice(page.indexOf('<!-- written by'), page.indexOf('<!-- end of'));
  });
  const written = pages.join('');
  t.true(written.includes('| 1 connection, one item per Add | 2,500/s | 1,900/s |'));
  t.false(written.includes('| 1,000 enqueues in flight |'), 'the tables omit workloads that were not measured');
  t.regex(written, /Another queue wins these rows:\n\n- memory[^\n]*: Other\n\n/);
  const readme = withGenerated(readFileSync('README.md', 'utf8'), summaryOf(report));
  for (const page of [written, readme]) t.true(page.includes('| whole cycle | **9,000/s** | 3,000/s |'));
  t.regex(chartOf(rows), /^<svg .+9,000\/s PhxQueue.+3,000\/s Other.+<\/svg>\n$/s);
});

test('computes the steal time between two samples, counting guest time once', (t) => {
  const before = ticksIn('cpu  100 0 50 800 10 0 5 35 40 0\ncpu0 50 0 25 400 5 0 2 20 20 0\n');
  const after = ticksIn('cpu  200 0 100 830 10 0 15 45 90 0\ncpu0 99 0 50 415 5 0 7 25 45 0\n');
  t.is(stolenPercent(before, after), 5);
  t.is(stolenPercent(after, after), null);
  t.is(stolenPercent(null, after), null);
});
