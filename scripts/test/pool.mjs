// Runs test files in a pool of processes. Loading the product takes longer than most files' tests, so a process runs
// many files, one at a time.
import { fork } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { availableParallelism, cpus } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('../..', import.meta.url));
const TESTS = join(root, 'dist', 'test');

/** This many files always run at once. Many files mostly wait, so more start while the processors have idle time. */
const FILES_MIN = Math.min(availableParallelism(), 8) + 1;
const FILES_MAX = 2 * FILES_MIN + 1;
const IDLE_SHARE_MIN = 0.06;
const POLL_MS = 500;
/** A process that has grown beyond this size gets no further file. */
const RSS_BYTES_MAX = 700 * 2 ** 20;
/** How long a process may take to exit before it is killed. */
const EXIT_WITHIN_MS = 5_000;

/** These options trade about 100 MB of memory for fewer garbage collections, and keep compiled code for later files. */
const V8_OPTIONS = [
  '--min-semi-space-size=32',
  '--max-semi-space-size=32',
  '--initial-old-space-size=200',
  '--no-parallel-scavenge',
  '--no-flush-bytecode',
];

/** Code that measures the memory of its process or sets V8's options. That process starts with V8's defaults. */
const NEEDS_V8_DEFAULTS = /\bprocess\.memoryUsage\b|\b(?:setFlagsFromString|getHeapStatistics)\(/;

/** Code that changes or measures its whole process. A file with such code, or such a helper, gets a new process. */
const NEEDS_OWN_PROCESS = new RegExp(
  [
    NEEDS_V8_DEFAULTS,
    /\.prototype\.\w+ =[^=]|\bReflect\.set\(\w+\.prototype,|\bError\.prepareStackTrace =[^=]/,
    /\b(?:performance|Date)\.now =[^=]|\bReflect\.set\(dns,/,
    /\bprocess\.env\[[^\]]+\] =[^=]/,
    /\bprocess\.(?:chdir|umask|getActiveResourcesInfo)\b/,
    // worker.mjs undoes other mocks. The product's modules may remember the time of a mocked clock.
    /\bmock\.(?:timers\b|method\((?:Date|performance|globalThis|timers)\b)/,
    /\b(?:syncBuiltinESMExports|setGlobal\w+)\(/,
    // The SDK gives each of its warnings once per process.
    /\(\s*(?:process, )?['"]warning['"]|\bconsole\.warn\b/,
    /needs a process of its own/,
  ]
    .map(({ source }) => source)
    .join('|'),
);

/** The comment in a file whose verdict depends on the speed of the machine. */
const NEEDS_IDLE_MACHINE = /needs an idle machine/;

/** The comment in a file or helper that measures a server, or installs packages. */
const NEEDS_SHIPPED_PROGRAMS = /needs the shipped programs/;

/**
 * Runs compiled test files and prints each result. Resolves to the counts, the text of each failure, and the CPU time
 * and duration of each file.
 *
 * @param {string[]} files Absolute paths.
 * @param {{env: object, shipped_env?: object, silence_ms: number, other_work?: Promise<unknown>, print?: Function}} options
 *   A file fails if it reports nothing for `silence_ms`, unless one of its tests has set a longer timeout. The files
 *   that need an idle machine run one at a time, after all others and after `other_work`. Those that need the shipped
 *   programs get `shipped_env`.
 * @param {{done_titles?: string[], until_ms?: number}} resumption The tests to leave out, and the time after which no
 *   further serial test starts. The report has the `titles` of the tests that have ended, and counts the `unfinished` ones.
 */
export async function runFiles(files, options, resumption = {}) {
  const { env, shipped_env = env, silence_ms, other_work, print = console.log } = options;
  const report = { passed: 0, skipped: 0, unfinished: 0, titles: [], failures: [], times: [] };
  const jobs = files.map((file) => {
    const sources = [...sourcesOf(file).values()];
    const is_shipped = sources.some((text) => NEEDS_SHIPPED_PROGRAMS.test(text));
    const is_alone = is_shipped || sources.some((text) => NEEDS_OWN_PROCESS.test(text));
    const is_slow = sources.some((text) => /node:child_process|\/harness\/\w+_cluster|\bt\.timeout\(/.test(text));
    const flags = sources.some((text) => NEEDS_V8_DEFAULTS.test(text)) ? ['--v8-defaults'] : [];
    return { file, flags, is_alone, is_shipped, is_slow, is_exclusive: NEEDS_IDLE_MACHINE.test(sources[0]) };
  });
  // Files that start programs or raise their time limit go first, so that short files fill the end of the run.
  jobs.sort((one, other) => other.is_slow - one.is_slow);
  const spare = [];
  const running = new Set();

  async function run({ file, flags, is_alone, is_shipped }) {
    const name = relative(TESTS, file).replace(/\.test\.js$/, '');
    const began_ms = performance.now();
    let worker = is_alone ? undefined : spare.pop();
    // A process can also end between two files, if the earlier one has left something behind.
    if (worker === undefined || worker.has_failed)
      worker = new Worker(is_shipped ? shipped_env : env, flags, report, print);
    const { rss_bytes, cpu_ms = 0 } = (await worker.run({ file, ...resumption }, name, silence_ms)) ?? {};
    report.times.push({ name, cpu_ms, time_ms: performance.now() - began_ms });
    if (is_alone || worker.has_failed || rss_bytes > RSS_BYTES_MAX) await worker.end();
    else spare.push(worker);
  }

  const idleShare = idleMeter();
  let poll = delay(POLL_MS, 'poll');
  for (const job of jobs.filter(({ is_exclusive }) => !is_exclusive)) {
    while (running.size >= FILES_MIN) {
      if ((await Promise.race([poll, ...running])) !== 'poll') continue;
      poll = delay(POLL_MS, 'poll');
      if (idleShare() > IDLE_SHARE_MIN && running.size < FILES_MAX) break;
    }
    const ended = run(job).then(() => void running.delete(ended));
    running.add(ended);
  }
  await Promise.all([...running, other_work]);
  for (const job of jobs.filter(({ is_exclusive }) => is_exclusive)) await run(job);
  await Promise.all(spare.map((worker) => worker.end()));
  return report;
}

/** A process that runs worker.mjs. */
class Worker {
  has_failed = false;
  #child;
  #exited;
  #report;
  #print;
  /** The names of the files that it has been given. */
  #names = [];
  #onEvent = () => undefined;
  #is_ending = false;

  constructor(env, flags, report, print) {
    this.#report = report;
    this.#print = print;
    this.#child = fork(new URL('worker.mjs', import.meta.url), flags, {
      cwd: root,
      env: { NODE_ENV: 'test', ...env },
      execArgv: flags.includes('--v8-defaults') ? [] : V8_OPTIONS,
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    });
    // A server that a failed test leaves behind may hold these pipes open.
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream.setEncoding('utf8').on('data', (text) => print(text.trimEnd()));
      stream.unref();
    }
    this.#child.on('message', (event) => {
      this.#record(event);
      this.#onEvent(event);
    });
    this.#exited = new Promise((resolve) => {
      this.#child.on('error', ({ message }) => resolve(message));
      this.#child.once('exit', (code, signal) => resolve(signal ?? code));
    }).then((status) => {
      if (!this.has_failed && (!this.#is_ending || status !== 0)) this.#fail(`the process ended with ${status}`, '');
    });
  }

  /** Resolves to the file's CPU time and the size of the process afterwards, or to undefined if the process has ended. */
  async run(job, name, silence_ms) {
    this.#names.push(name);
    const pending = new Set();
    let is_finished = false;
    let deadline_ms = 0;
    let timer;
    const giveUp = () => {
      if (is_finished) this.#fail('the tests left a server, a socket or a timer running', '');
      else this.#fail('timed out', [...pending].map((title) => `pending: ${title}`).join('\n'));
      void this.end();
    };
    const idle = new Promise((resolve) => {
      this.#onEvent = ({ type, title, skip, period = 0, rss_bytes, cpu_ms }) => {
        if (type === 'selected-test' && !skip) pending.add(title);
        if (type === 'test-passed' || type === 'test-failed') {
          pending.delete(title);
          this.#report.titles.push(title);
        }
        if (type === 'finished') is_finished = true;
        if (type === 'idle') resolve({ rss_bytes, cpu_ms });
        deadline_ms = Math.max(is_finished ? 0 : deadline_ms, performance.now() + silence_ms + period);
        clearTimeout(timer);
        timer = setTimeout(giveUp, deadline_ms - performance.now());
      };
    });
    this.#onEvent({});
    this.#child.send(job);
    const usage = await Promise.race([idle, this.#exited]);
    this.#onEvent = () => undefined;
    this.#report.unfinished += pending.size;
    clearTimeout(timer);
    return usage;
  }

  async end() {
    this.#is_ending = true;
    if (this.#child.connected) this.#child.disconnect();
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), EXIT_WITHIN_MS);
    await this.#exited;
    clearTimeout(timer);
  }

  #record({ type, title, duration, logs = [], skip, text }) {
    const name = this.#names.at(-1);
    const notes = logs.map((line) => `\n    ℹ ${line}`).join('');
    if (type === 'test-passed') {
      this.#report.passed += 1;
      this.#print(`  ✔ ${name} › ${title}${duration >= 1_000 ? ` (${(duration / 1_000).toFixed(1)} s)` : ''}${notes}`);
    } else if (type === 'selected-test' && skip) {
      this.#report.skipped += 1;
      this.#print(`  - [skip] ${name} › ${title}`);
    } else if (type === 'test-failed' || type === 'hook-failed' || type === 'error') {
      this.#fail(title, text + notes);
    }
  }

  #fail(title, text) {
    this.has_failed = true;
    const earlier = this.#names.slice(0, -1);
    const history = earlier.length === 0 ? '' : `\nEarlier files in this process: ${earlier.join(' ')}`;
    const failure = `  ✘ ${this.#names.at(-1)} › ${title}\n${(text + history).replace(/^/gm, '      ')}`;
    this.#report.failures.push(failure);
    this.#print(failure);
  }
}

/** Reads a test file and the helpers in test/ that it imports, directly or not. */
function sourcesOf(file, sources = new Map()) {
  if (sources.has(file) || !existsSync(file)) return sources;
  const text = readFileSync(file, 'utf8');
  sources.set(file, text);
  for (const [, specifier] of text.matchAll(/(?:from|^import) ['"](\.[^'"]+)['"];$/gm)) {
    const path = join(dirname(file), specifier);
    if (path.startsWith(TESTS)) sourcesOf(path, sources);
  }
  return sources;
}

/** Returns a function that tells which share of the time since its last call the processors were idle. */
function idleMeter() {
  const read = () => {
    const times = cpus().map((cpu) => cpu.times);
    const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);
    return { idle: sum(times.map(({ idle }) => idle)), all: sum(times.flatMap(Object.values)) };
  };
  let last = read();
  return () => {
    const before = last;
    last = read();
    return (last.idle - before.idle) / (last.all - before.all);
  };
}
