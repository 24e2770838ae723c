import test from 'ava';
import { MachineLoad } from '../../../src/ts/consumer/assignment/machine_load.js';

type Files = Readonly<Record<string, string>>;

/**
 * Returns the load after one second on a machine with four CPUs, of which the first was 80% busy and the others idle.
 * `filesAt` returns the files of /proc and /sys at second 0 and at second 1.
 */
function loadWith(filesAt: (second: number) => Files): number {
  let second = 0;
  const cpu = (busy_ms: number) => {
    return { times: { user: busy_ms * second, nice: 0, sys: 0, irq: 0, idle: (1_000 - busy_ms) * second } };
  };
  const load = new MachineLoad(
    () => [800, 0, 0, 0].map(cpu),
    (path) => filesAt(second)[path] ?? '',
    () => 5_000 + 1_000 * second,
  );
  second = 1;
  return load.percent();
}

/** The files of a process in the v2 cgroup /pod/app. It uses 0.4 CPUs, and its whole pod uses 0.45. */
function v2(second: number, app_max: string, pod_max: string): Files {
  return {
    '/proc/self/cgroup': '0::/pod/app\n',
    '/proc/self/mountinfo': '30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n',
    '/sys/fs/cgroup/pod/app/cpu.max': `${app_max} 100000\n`,
    '/sys/fs/cgroup/pod/app/cpu.stat': `usage_usec ${400_000 * second}\nuser_usec 1\n`,
    '/sys/fs/cgroup/pod/cpu.max': `${pod_max} 100000\n`,
    '/sys/fs/cgroup/pod/cpu.stat': `usage_usec ${450_000 * second}\nuser_usec 1\n`,
  };
}

/** A container with v1 cgroups, which sees its own cgroup at the mount points and uses 0.3 CPUs. */
function v1(second: number, quota_us: number): Files {
  return {
    '/proc/self/cgroup': '3:cpuset:/docker/1\n2:cpuacct:/docker/1\n1:cpu:/docker/1\n0::/\n',
    '/proc/self/mountinfo': ['cpuset', 'cpuacct', 'cpu']
      .map((name) => `37 36 0:33 /docker/1 /sys/fs/cgroup/${name} ro,relatime - cgroup cgroup rw,${name}\n`)
      .join(''),
    '/sys/fs/cgroup/cpu/cpu.cfs_quota_us': `${quota_us}\n`,
    '/sys/fs/cgroup/cpu/cpu.cfs_period_us': '100000\n',
    '/sys/fs/cgroup/cpuacct/cpuacct.usage': `${300_000_000 * second}\n`,
  };
}

const CASES: readonly (readonly [string, (second: number) => Files, number])[] = [
  ['without cgroups the load is that of the machine', () => ({}), 20],
  ['a v2 cgroup without a quota does not count', (second) => v2(second, 'max', 'max'), 20],
  ['a v1 cgroup without a quota does not count', (second) => v1(second, -1), 20],
  ['the load is the used share of a v2 quota', (second) => v2(second, '50000', 'max'), 80],
  ['the load is the used share of a v1 quota', (second) => v1(second, 50_000), 60],
  ['the quota of a parent cgroup counts if it is tighter', (second) => v2(second, '100000', '50000'), 90],
  ['the machine counts if it is busier than the quota', (second) => v1(second, 300_000), 20],
  ['a quota that was just changed is skipped once', (second) => v1(second, 50_000 + second), 20],
  ['only the allowed CPUs count', () => ({ '/proc/self/status': 'Cpus_allowed_list:\t0,3-7\n' }), 40],
];

for (const [title, filesAt, percent] of CASES) {
  test(title, (t) => {
    t.is(loadWith(filesAt), percent);
  });
}
