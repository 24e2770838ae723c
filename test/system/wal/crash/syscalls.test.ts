// Acknowledged appends must survive a kill or a failure at any system call. strace kills the appender (a child process
// that appends to a log) at the N-th call of a kind, or fails that call. Both engines then check the log, and the next
// appender continues in the same folder. Outside the soak, each call gets one N and one error.
import { cpSync, existsSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { type EngineName, engines, folderInMemory, open, temporaryFolder, text } from '../../../wal/fixture.js';
import { APPENDER_GROUPS, APPENDER_KEPT, appenderBody } from './appender_records.js';
import { type AppenderRun, appendUnderStrace, type Injection, straceUnavailableReason } from './strace.js';

const WHEN = IS_SOAK ? [1, 2, 3, 8, 21, 55] : [8];
const SEGMENT_BYTES = 8192;
const APPENDS = 1200;

const skip_reason = straceUnavailableReason();
if (skip_reason !== null) console.log(`tests of failing system calls are skipped: ${skip_reason}`);

interface Kind {
  readonly syscalls: readonly string[];
  /** The errors to inject, in addition to the kill. */
  readonly errors: readonly string[];
  /** Set if only one engine makes this call. */
  readonly only?: EngineName;
}

const KINDS: readonly Kind[] = [
  { syscalls: ['fdatasync'], errors: ['EIO', 'ENOSPC'] },
  { syscalls: ['fsync'], errors: ['EIO'] },
  { syscalls: ['pwrite64', 'pwritev'], errors: ['EIO', 'ENOSPC', 'EDQUOT'] },
  { syscalls: ['fallocate'], errors: ['EIO', 'ENOSPC', 'EOPNOTSUPP'], only: 'native' },
  { syscalls: ['rename', 'renameat', 'renameat2'], errors: ['EIO', 'ENOSPC'] },
  { syscalls: ['unlink', 'unlinkat'], errors: ['EIO'] },
  // Standard output and thread wake-ups also use `write`, so the tests kill the process at this call but never make it
  // fail.
  { syscalls: ['write'], errors: [] },
];

/** A series of appender processes that share a log folder. */
class Series {
  readonly folder: string;
  runs = 0;
  /** The number of runs that got as far as the chosen system call, so that the fault was injected. */
  reached = 0;
  /** The numbers of the appends that the appenders reported as durable. */
  private readonly reported: number[] = [];
  private next = 1;
  private readonly t: ExecutionContext;
  private readonly engine: EngineName;

  constructor(t: ExecutionContext, engine: EngineName) {
    this.t = t;
    this.engine = engine;
    this.folder = join(temporaryFolder(t), 'log');
  }

  /** Runs one process, then checks that both engines find every acknowledged append. */
  async run(injection: Injection): Promise<AppenderRun> {
    const options = { engine: this.engine, folder: this.folder, first: this.next, count: APPENDS };
    const trace_path = join(folderInMemory(this.t), 'trace');
    const run = await appendUnderStrace({ ...options, segment_bytes: SEGMENT_BYTES }, injection, trace_path);
    this.runs++;
    if (run.reached) this.reached++;
    this.reported.push(...run.reported);
    for (const reader of engines) await this.check(reader, `${injection.what} at ${injection.when}`);
    return run;
  }

  private async check(reader: EngineName, what: string): Promise<void> {
    const { t } = this;
    const copy = join(folderInMemory(t), 'copy');
    // The process may have been killed before it created the folder.
    if (this.reported.length === 0 && !existsSync(this.folder)) return;
    cpSync(this.folder, copy, { recursive: true, filter: (path) => !path.includes('lock-') });
    const log = await open(t, reader, copy, { segment_bytes: SEGMENT_BYTES });
    t.deepEqual(log.recovery.corrupt, [], what);
    // The log keeps two copies of its metadata in the marks file. A crash may tear one, which does not count as damage.
    t.is(log.recovery.damaged_marks, 0, what);
    const found = new Set<number>();
    for (let group = 0; group < APPENDER_GROUPS; group++) {
      for (const { instance, body } of await log.readRange(group, 0, Number.MAX_SAFE_INTEGER, 1e9)) {
        if (instance % APPENDER_GROUPS !== group || text(body) !== appenderBody(instance)) t.fail(`entry ${instance}`);
        found.add(instance);
      }
    }
    const last = this.reported.at(-1) ?? 0;
    const missing = this.reported.filter((number) => number >= last - APPENDER_KEPT && !found.has(number));
    t.deepEqual(missing, [], `${what}, read by ${reader}`);
    // Append n writes entry n and also stores n in a state record, an overwritable value at slot n % 2 of group 9.
    // Appends are atomic, so the two slots must hold the numbers of the two newest entries.
    const states = [0, 1].map((slot) => Number(text(log.state(9, slot)) ?? 0));
    const newest = Math.max(0, ...found);
    t.is(Math.max(...states), newest, what);
    if (newest > 1) t.true(found.has(newest - 1), `${what}: no gap before entry ${newest}`);
    if (newest > 1) t.is(Math.min(...states), newest - 1, what);
    t.true(newest >= last, what);
    this.next = newest + 1;
    await log.close();
  }
}

const run = skip_reason === null ? test.serial : test.serial.skip;

for (const engine of engines) {
  run(`${engine}: works although the chmod of its lock fails`, async (t) => {
    const series = new Series(t, engine);
    const { reached, code } = await series.run({ syscalls: ['chmod', 'fchmodat'], what: 'error=EPERM', when: 1 });
    t.true(reached);
    t.is(code, 0);
  });

  for (const { syscalls, errors } of KINDS.filter(({ only = engine }) => only === engine)) {
    const name = syscalls[0];
    run(`${engine}: survives a kill at the N-th ${name}`, async (t) => {
      t.timeout(30 * 60_000);
      const series = new Series(t, engine);
      for (const when of WHEN) {
        const { signal, code, stderr } = await series.run({ syscalls, what: 'signal=KILL', when });
        t.true(signal === 'SIGKILL' || code === 0, stderr);
      }
      t.true(series.reached >= WHEN.length / 2);
      t.log(`${series.runs} processes, ${series.reached} of them killed`);
    });

    if (errors.length === 0) continue;
    run(`${engine}: survives a failure of the N-th ${name}`, async (t) => {
      t.timeout(30 * 60_000);
      for (const error of IS_SOAK ? errors : errors.slice(0, 1)) {
        const series = new Series(t, engine);
        let stopped = 0;
        for (const when of WHEN) {
          const { code, reached, stderr } = await series.run({ syscalls, what: `error=${error}`, when });
          if (code !== 0) stopped++;
          if (code !== 0) t.regex(stderr, /LOG_POISONED|LOG_IO|LOG_FULL/, `${error} at ${when} has an error code`);
          t.true(reached || code === 0);
        }
        t.true(series.reached >= WHEN.length / 2);
        t.log(`${error}: ${series.runs} processes, ${series.reached} of them hit the fault, ${stopped} stopped`);
      }
    });
  }
}
