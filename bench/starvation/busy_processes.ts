/** Processes that do nothing but use the processors. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { withCleanup } from '../common/cleanup.js';

/** A busy process ends itself this long after the measurement, in case the benchmark was killed. */
const GRACE_S = 30;

/** Runs `use`, which should take about `seconds`, beside `count` busy processes. */
export function withBusyProcesses<T>(count: number, seconds: number, use: () => Promise<T>): Promise<T> {
  const program = `process.stdout.write('.'); while (process.uptime() < ${seconds + GRACE_S});`;
  const children = Array.from({ length: count }, () =>
    spawn(process.execPath, ['-e', program], { stdio: ['ignore', 'pipe', 'inherit'] }),
  );
  const exits = children.map((child) => once(child, 'exit'));
  const stop = (): Promise<unknown> => {
    for (const child of children) child.kill('SIGKILL');
    return Promise.all(exits);
  };
  return withCleanup(stop, async () => {
    await Promise.all(children.map((child, index) => Promise.race([once(child.stdout, 'data'), exits[index]])));
    return use();
  });
}
