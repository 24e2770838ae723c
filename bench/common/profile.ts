/**
 * Implements `--profile`: takes CPU profiles of the leading store and of this process, and sums them by module and by
 * function. The profiles include the warm-up, and the store's also includes its startup.
 */
import { readdir, readFile } from 'node:fs/promises';
import { Session } from 'node:inspector/promises';
import { join } from 'node:path';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { withFolder } from './cleanup.js';
import { fixed, printHeading, printTable } from './output.js';
import { type ClusterSpec, withCluster } from './servers.js';

/** How many of the most expensive modules and functions are printed. */
const LINES = 12;
const OWN_URL = /\/(?:dist\/src\/ts|src\/ts|dist)\/(.+)\.js$/;
const PACKAGE_URL = /\/node_modules\/((?:@[^/]+\/)?[^/]+)\//;
/** V8's name for idle time. */
const IDLE = '(idle)';

interface CallFrame {
  readonly functionName: string;
  readonly url: string;
}

/** The fields of a `.cpuprofile` that are used here. */
export interface CpuProfile {
  readonly nodes: readonly { readonly id: number; readonly callFrame: CallFrame }[];
  readonly samples?: readonly number[] | undefined;
  /** The duration of each sample in microseconds. */
  readonly timeDeltas?: readonly number[] | undefined;
}

/** The self time of a module or function. */
export interface SelfTime {
  readonly name: string;
  readonly us: number;
}

/** Counts the items processed during a profile. */
export class ItemCount {
  items = 0;
}

/** Like `withCluster`. If `wanted`, it also profiles the run, and prints the profiles after the cluster has stopped. */
export async function withProfiledCluster<T>(
  wanted: boolean,
  shape: ClusterSpec,
  use: (cluster: LocalCluster, count: ItemCount) => Promise<T>,
): Promise<T> {
  const count = new ItemCount();
  if (!wanted) return withCluster(shape, (cluster) => use(cluster, count));
  return withFolder(async (folder) => {
    const session = new Session();
    let leader: number | null = null;
    session.connect();
    await session.post('Profiler.enable');
    const node_args = ['--cpu-prof', `--cpu-prof-dir=${folder}`];
    const result = await withCluster({ ...shape, node_args }, async (cluster) => {
      leader = cluster.stores[await cluster.master()]?.pid ?? null;
      await session.post('Profiler.start');
      return use(cluster, count);
    });
    const { profile } = await session.post('Profiler.stop');
    session.disconnect();
    await printProfile('the leading store', await profileOf(folder, leader), count.items);
    await printProfile('this process', profile, count.items);
    return result;
  });
}

/** The profile that a process wrote when it ended. */
async function profileOf(folder: string, pid: number | null): Promise<CpuProfile> {
  const name = (await readdir(folder)).find((file) => file.split('.')[3] === String(pid));
  if (name === undefined) throw new Error(`process ${pid} left no profile`);
  return JSON.parse(await readFile(join(folder, name), 'utf8'));
}

async function printProfile(process_name: string, profile: CpuProfile, items: number): Promise<void> {
  printHeading(`CPU time per item: ${process_name}, ${items} items`);
  for (const [title, nameOf] of [
    ['module', moduleOf],
    ['function', functionOf],
  ] as const) {
    const spent = selfTimes(profile, nameOf);
    const total_us = spent.reduce((sum, { us }) => sum + us, 0);
    const lines = [...spent.slice(0, LINES), { name: 'all', us: total_us }].map(({ name, us }) => [
      name,
      fixed((us * 1_000) / Math.max(1, items), 0),
      fixed((100 * us) / total_us, 1),
    ]);
    printTable([title, 'ns/item', '%'], lines);
    console.log('');
  }
}

/** Sums self time by name, longest first, without idle time. */
export function selfTimes(profile: CpuProfile, nameOf: (frame: CallFrame) => string): SelfTime[] {
  const names = new Map(profile.nodes.map(({ id, callFrame }) => [id, nameOf(callFrame)]));
  const times_us = new Map<string, number>();
  const { samples = [], timeDeltas = [] } = profile;
  for (const [index, id] of samples.entries()) {
    const name = names.get(id) ?? '(unknown)';
    // Node.js counts time spent waiting for the kernel as idle.
    if (name === IDLE) continue;
    times_us.set(name, (times_us.get(name) ?? 0) + (timeDeltas[index] ?? 0));
  }
  return [...times_us].map(([name, us]) => ({ name, us })).sort((a, b) => b.us - a.us);
}

/** Returns the project module, package, Node.js module or V8 activity that a frame belongs to. */
export function moduleOf({ functionName, url }: CallFrame): string {
  if (url === '') return functionName.startsWith('(') ? functionName : '(native code)';
  return PACKAGE_URL.exec(url)?.[1] ?? OWN_URL.exec(url)?.[1] ?? url;
}

function functionOf(frame: CallFrame): string {
  const module = moduleOf(frame);
  if (module.startsWith('(')) return frame.functionName || module;
  return `${frame.functionName || '(anonymous)'}  ${module}`;
}
