/** Withholds CPU time from a node, as a container's quota does. It needs /proc. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ServeProcess } from '../../harness/serve_cluster.js';
import { usageOf } from './usage.js';

const STARVED_SHARE = 1 / 20;
/** Together they are the default period of a container's CPU quota. */
const [STOPPED_MS, RUNNING_MS] = [90, 10];

/** Gives a running node a twentieth of a core, and resolves to the share that it has really had. */
export async function starve(node: ServeProcess, seconds: number): Promise<number> {
  const cpuSeconds = async (): Promise<number> => (await usageOf(node.pid))?.cpu_s ?? Number.NaN;
  const [from_ms, before_s] = [performance.now(), await cpuSeconds()];
  const elapsedSeconds = (): number => (performance.now() - from_ms) / 1_000;
  const share = async (): Promise<number> => ((await cpuSeconds()) - before_s) / elapsedSeconds();
  while (elapsedSeconds() < seconds) {
    node.signal('SIGSTOP');
    await delay(STOPPED_MS);
    // Timers fire late and a node has several threads, so fixed periods would give it too much.
    if ((await share()) < STARVED_SHARE) node.signal('SIGCONT');
    await delay(RUNNING_MS);
  }
  node.signal('SIGCONT');
  return share();
}
