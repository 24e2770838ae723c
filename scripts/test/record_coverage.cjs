// coverage.mjs preloads this file into every Node.js process of the tests. NODE_V8_COVERAGE would not do: it writes
// megabytes about the packages for each process, and nothing for a server that a test kills.
const { ChildProcess } = require('node:child_process');
const { existsSync, renameSync, rmSync, writeFileSync } = require('node:fs');
const { Session } = require('node:inspector');
const { join } = require('node:path');
const { isMainThread } = require('node:worker_threads');
const { preloadInTestServers } = require('./test_servers.cjs');

/** Asks a process for its report. Processes ignore this signal by default, and the product does not use it. */
const REPORT_SIGNAL = 'SIGURG';
/** A paused or blocked process cannot answer. */
const REPORT_WITHIN_MS = 2_000;

if (isMainThread && process.env.TEST_COVERAGE) record(JSON.parse(process.env.TEST_COVERAGE));

function record({ folder, prefixes }) {
  const session = new Session();
  session.connect();
  session.post('Profiler.enable');
  session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
  /** This file exists while its process is recording and owes no report. */
  const markerOf = (pid) => join(folder, `${pid}.ready`);

  /** Writes the counts since the last report. A session of the same thread answers synchronously. */
  function report() {
    session.post('Profiler.takePreciseCoverage', (_error, { result }) => {
      const scripts = result.filter(({ url }) => prefixes.some((prefix) => url.startsWith(prefix)));
      if (scripts.length === 0) return;
      const draft = join(folder, `${process.pid}-${process.hrtime.bigint()}`);
      writeFileSync(draft, JSON.stringify({ result: scripts }));
      renameSync(draft, `${draft}.json`);
    });
  }

  const { kill } = process;
  /** Blocks until the process has reported, so that the caller's signal still takes effect when its call returns. */
  function askForReport(pid, signal) {
    if (signal === 0 || signal === 'SIGCONT') return;
    if (pid === process.pid) return report();
    if (!existsSync(markerOf(pid))) return;
    rmSync(markerOf(pid), { force: true });
    try {
      kill(pid, REPORT_SIGNAL);
    } catch {
      return; // The process has ended.
    }
    const cell = new Int32Array(new SharedArrayBuffer(4));
    for (let ms = 0; ms < REPORT_WITHIN_MS && !existsSync(markerOf(pid)); ms += 5) Atomics.wait(cell, 0, 0, 5);
  }

  process.kill = (pid, signal) => {
    askForReport(pid, signal);
    return kill(pid, signal);
  };
  const { kill: killChild } = ChildProcess.prototype;
  ChildProcess.prototype.kill = function (signal) {
    if (this.exitCode === null && this.signalCode === null) askForReport(this.pid, signal);
    return killChild.call(this, signal);
  };
  // A server can outlive the run, and with it the folder.
  const whileRunning = (action) => () => existsSync(folder) && action();
  const markReady = whileRunning(() => writeFileSync(markerOf(process.pid), ''));
  process.on(REPORT_SIGNAL, whileRunning(report)).on(REPORT_SIGNAL, markReady);
  process.on('exit', whileRunning(report)).on('exit', () => rmSync(markerOf(process.pid), { force: true }));
  markReady();
  preloadInTestServers(__filename);
}
