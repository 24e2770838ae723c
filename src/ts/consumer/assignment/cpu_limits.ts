/** Reads the CPU limits that Linux puts on this process: cgroup quotas (v1 and v2) and the set of allowed CPUs. */
import { readFileSync } from 'node:fs';
import { posix } from 'node:path';

/** Returns the text of a file, or an empty string if it cannot be read. */
export type ReadText = (path: string) => string;

/** A cgroup with a CPU quota. */
export interface CpuQuota {
  /** The cgroup's folder. */
  readonly folder: string;
  /** The quota in CPUs: 0.5 is half of one CPU. */
  readonly cpus: number;
  /** Total CPU time that the cgroup's processes have used. */
  readonly used_ms: number;
}

/** The `ReadText` of the real file system. */
export function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}

/** Returns the quotas of this process's cgroup and its visible ancestors. Empty on systems other than Linux. */
export function cpuQuotas(read: ReadText): CpuQuota[] {
  const foldersOf = cgroupFolders(read);
  const v2 = foldersOf('').map((folder): CpuQuota => {
    const [quota_us, period_us] = read(`${folder}/cpu.max`).split(' ');
    const used_us = /^usage_usec (\d+)/m.exec(read(`${folder}/cpu.stat`))?.[1];
    return { folder, cpus: Number(quota_us) / Number(period_us), used_ms: Number(used_us) / 1e3 };
  });
  // In v1 the usage comes from the controller `cpuacct`, which may be mounted separately from `cpu`.
  const usage_folders = foldersOf('cpuacct');
  const v1 = foldersOf('cpu').map((folder, level): CpuQuota => {
    const cpus = Number(read(`${folder}/cpu.cfs_quota_us`)) / Number(read(`${folder}/cpu.cfs_period_us`));
    const usage_folder = usage_folders[level];
    const used_ns = usage_folder === undefined ? '' : read(`${usage_folder}/cpuacct.usage`);
    return { folder, cpus, used_ms: Number.parseInt(used_ns, 10) / 1e6 };
  });
  // "No quota" is `max` in v2 and -1 in v1.
  return [...v2, ...v1].filter(({ cpus, used_ms }) => cpus > 0 && used_ms >= 0);
}

/** Returns a predicate for the CPU numbers that this process may run on. If the set is unknown, every CPU passes. */
export function allowedCpus(read: ReadText): (cpu: number) => boolean {
  const list = /^Cpus_allowed_list:\s*(\S+)/m.exec(read('/proc/self/status'))?.[1];
  if (list === undefined) return () => true;
  const ranges = list.split(',').map((range) => range.split('-').map(Number));
  return (cpu) => ranges.some(([first = 0, last = first]) => first <= cpu && cpu <= last);
}

/**
 * Returns a function that lists the folders of this process's cgroup and its ancestors. Its argument is the name of a
 * v1 controller, or '' for v2.
 */
function cgroupFolders(read: ReadText): (controller: string) => string[] {
  const memberships = [...read('/proc/self/cgroup').matchAll(/^\d+:([^:]*):(.*)$/gm)];
  const mounts = [...read('/proc/self/mountinfo').matchAll(/^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S+ (\S+)$/gm)];
  return (controller) => {
    const path = memberships.find(([, controllers = '']) => controllers.split(',').includes(controller))?.[2];
    const mount = mounts.find(([, , , type, options = '']) => {
      return controller === '' ? type === 'cgroup2' : options.split(',').includes(controller);
    });
    if (path === undefined || mount === undefined) return [];
    // A container sees only a subtree, whose root is the mount point.
    const [, root = '/', mount_point = ''] = mount;
    const names = posix.relative(root, path).split('/');
    const below = names[0] === '' || names[0] === '..' ? [] : names;
    return [...below.map((_, up) => posix.join(mount_point, ...below.slice(0, below.length - up))), mount_point];
  };
}
