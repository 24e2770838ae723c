/** Checks the JSON of short runs of the cluster benchmarks against docs/internals/benchmarks.md. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import type { Report } from '../../../../bench/common/report.js';
import { METRIC_KEYS } from '../../../../bench/common/row.js';
import { until } from '../../../../bench/common/until.js';
import { temporaryFolder } from '../../../wal/fixture.js';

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

test.serial('the tls benchmark compares each workload with TLS and keys to the plain one', (t) => {
  const { report } = run(t, 'tls', ['--window', '10', '--rounds', '1', '--seconds', '1']);
  checkSchema(t, report, 'tls');
  t.deepEqual(
    report.rows.map((row) => row.case),
    ['send, plain', 'send, TLS and keys', 'cycle, plain', 'cycle, TLS and keys'],
  );
  t.is(report.targets.length, 2);
});

test.serial('the enqueue benchmark reports a row for each load, the goals and the profiles', (t) => {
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

test.serial('the dequeue benchmark drains the backlog with raw Gets and through the consumer', (t) => {
  const { report } = run(t, 'dequeue', ['--items', '4000', '--batch', '500', '--queues', '4', '--warm-up', '0.1']);
  checkSchema(t, report, 'dequeue');
  t.deepEqual(
    report.rows.map((row) => `${row.case} ${row.concurrency}`),
    ['get 4', 'handler 4'],
  );
});

test.serial('the e2e benchmark measures latency at fixed concurrency, a fixed rate and half the peak rate', (t) => {
  const { report } = run(t, 'e2e', [...BRIEFLY, '--rate', '100', '--batch', '2']);
  checkSchema(t, report, 'e2e');
  t.deepEqual(
    report.rows.map((row) => `${row.case} ${row.concurrency}`),
    ['window 50', '100/s 0', 'load 0.5 0'],
  );
  for (const { p50_ms, details } of report.rows)
    t.true((p50_ms ?? 0) > 0 && (details?.['acknowledged_p50_ms'] ?? 0) > 0);
});

test.serial('the footprint benchmark reports memory with unread items', (t) => {
  const { report } = run(t, 'footprint', ['--items', '20000', '--unread', '4000', '--only', 'memory']);
  checkSchema(t, report, 'footprint');
  t.true((report.rows[0]?.store_rss_mib ?? 0) > 10);
  t.true((report.rows[0]?.details?.['settled_rss_mib'] ?? 0) > 10);
  t.true((report.rows[0]?.written_per_payload_byte ?? 0) > 1);
});

test.serial('the recovery benchmark measures the catch-up and the restart of a replica', (t) => {
  const filling = ['--items', '20000', '--batch', '200', '--queues', '2', '--groups', '2'];
  const { report } = run(t, 'recovery', [...filling, '--turns', '--only', 'absence']);
  t.deepEqual(
    report.rows.map((row) => row.case),
    ['catch up, nothing read', 'restart, nothing read'],
  );
  for (const { store_turn_ms, store_callback_ms } of report.rows)
    t.false([store_turn_ms, store_callback_ms].includes(null));
});

test.serial('the lock benchmark measures acquisitions, renewals and reads', (t) => {
  const { report } = run(t, 'lock', ['--concurrency', '2', '--seconds', '0.2', '--warm-up', '0.1']);
  checkSchema(t, report, 'lock');
  t.deepEqual(
    report.rows.map((row) => row.case),
    ['acquire', 'renew', 'read'],
  );
});

test.serial('the soak benchmark prints each interval and reports the drift', (t) => {
  const { report, stdout } = run(t, 'soak', ['--minutes', '0.1', '--window', '20', '--queues', '2']);
  checkSchema(t, report, 'soak');
  t.true((stdout.match(/items\/s, RSS (\d+\.\d ){3}MiB, \d+ \d+ \d+ files, disk/g)?.length ?? 0) > 3);
  t.regex(stdout, /yardstick [1-9][\d,]* µs/);
  t.is(report.rows[0]?.details?.['not_handled'], 0);
  t.is(report.targets.length, 5);
});

test.serial('an interrupted benchmark stops its servers and removes its files', async (t) => {
  const folder = temporaryFolder(t);
  const child = spawn(process.execPath, ['dist/bench/idle.js', ...ENGINE, '--groups', '2'], {
    env: { ...process.env, TMPDIR: folder },
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  t.teardown(() => child.kill('SIGKILL'));
  const exited = once(child, 'exit');
  // A pid file is empty for a moment after its creation.
  const findServers = (): number[] =>
    readdirSync(folder, { recursive: true, encoding: 'utf8' })
      .filter((name) => name.endsWith('store_main.pid'))
      .flatMap((name) => Number(readFileSync(join(folder, name), 'utf8')) || []);
  await until(async () => (findServers().length === 3 ? true : null));
  const servers = findServers();
  // Two signals arrive on Ctrl-C: one from the terminal and one from the launcher.
  child.kill('SIGINT');
  child.kill('SIGTERM');
  t.deepEqual(await exited, [130, null]);
  t.deepEqual(readdirSync(folder), []);
  for (const pid of servers) t.throws(() => process.kill(pid, 0), { code: 'ESRCH' });
});

test.serial('the bare benchmark reports a row without failures for each load', (t) => {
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
