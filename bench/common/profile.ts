/**
 * Where the processor time of an item goes: CPU profiles of the leading store and of this process, summed up by module and by
 * function. What a profile holds is the whole life of its process, starting and warming up too.
 */
import { readdir, readFile } from 'node:fs/promises';
import { Session } from 'node:inspector/promises';
import { join } from 'node:path';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { fixed, printHeading, printTable } from '../storage/report.js';
import { withFolder } from './cleanup.js';
import { type Shape, withCluster } from './servers.js';

const LINES = 12;
const OWN_URL = /\/(?:dist\/src\/ts|src\/ts|dist)\/(.+)\.js$/;
const PACKAGE_URL = /\/node_modules\/((?:@[^/]+\/)?[^/]+)\//;
/** Time in which the process had nothing to do. */
const IDLE = '(idle)';

interface CallFrame {
  readonly functionName: string;
  readonly url: string;
}

/** The part of a `.cpuprofile` that is looked at. */
export interface CpuProfile {
  readonly nodes: readonly { readonly id: number; readonly callFrame: CallFrame }[];
  readonly samples?: readonly number[] | undefined;
  /** Microseconds that each sample stands for. */
  readonly timeDeltas?: readonly number[] | undefined;
}

/** A module or function, and its own time. */
export interface Spent {
  readonly name: string;
  readonly us: number;
}

/** Counts the items that a profile is about. */
export class ItemCount {
  items = 0;
}

/** As `withCluster`; with a profile if it is asked for, which is printed when the cluster has stopped. */
export async function withProfiledCluster<T>(
  wanted: boolean,
  shape: Shape,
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
    await tell('the leading store', await profileOf(folder, leader), count.items);
    await tell('this process', profile, count.items);
    return result;
  });
}

/** The profile that a process wrote when it ended. */
async function profileOf(folder: string, pid: number | null): Promise<CpuProfile> {
  const name = (await readdir(folder)).find((file) => file.split('.')[3] === String(pid));
  if (name === undefined) throw new Error(`process ${pid} left no profile`);
  return JSON.parse(await readFile(join(folder, name), 'utf8'));
}

async function tell(whose: string, profile: CpuProfile, items: number): Promise<void> {
  printHeading(`where the time of an item goes: ${whose}, ${items} items`);
  for (const [title, nameOf] of [
    ['module', moduleOf],
    ['function', functionOf],
  ] as const) {
    const spent = spentBy(profile, nameOf);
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

/** Own times summed up by name, the longest first; without idle time. */
export function spentBy(profile: CpuProfile, nameOf: (frame: CallFrame) => string): Spent[] {
  const names = new Map(profile.nodes.map(({ id, callFrame }) => [id, nameOf(callFrame)]));
  const times_us = new Map<string, number>();
  const { samples = [], timeDeltas = [] } = profile;
  for (const [index, id] of samples.entries()) {
    const name = names.get(id) ?? '(unknown)';
    // Node.js counts what it waits for the kernel as idle.
    if (name === IDLE) continue;
    times_us.set(name, (times_us.get(name) ?? 0) + (timeDeltas[index] ?? 0));
  }
  return [...times_us].map(([name, us]) => ({ name, us })).sort((a, b) => b.us - a.us);
}

/** A module of ours, a package, a part of Node.js, or what V8 says that it does. */
export function moduleOf({ functionName, url }: CallFrame): string {
  if (url === '') return functionName.startsWith('(') ? functionName : '(native code)';
  return PACKAGE_URL.exec(url)?.[1] ?? OWN_URL.exec(url)?.[1] ?? url;
}

function functionOf(frame: CallFrame): string {
  const module = moduleOf(frame);
  if (module.startsWith('(')) return frame.functionName || module;
  return `${frame.functionName || '(anonymous)'}  ${module}`;
}
