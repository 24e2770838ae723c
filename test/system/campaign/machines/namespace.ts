/** Confines a campaign to namespaces of its own. The kernel removes its processes, links, rules and mounts at its end. */
import assert from 'node:assert/strict';
import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readlinkSync } from 'node:fs';
import { promisify } from 'node:util';
import { findProgram } from '../../../../harness/postgres.js';

const PROGRAMS = ['unshare', 'nsenter', 'ip', 'iptables', 'iptables-restore', 'mkfs.ext4', 'fallocate', 'perl', 'cc'];
const UNSHARE = ['--net', '--mount', '--pid', '--mount-proc', '--kill-child'];
const PATH = `${process.env['PATH']}:/usr/sbin:/sbin`;
/** Names the namespaces of the process that has started the campaign. */
const OUTSIDE = 'CAMPAIGN_OUTSIDE';
/** Tries each facility of the kernel that a campaign uses. */
const TRIAL = `
  echo 1 > /proc/sys/net/ipv4/ip_forward; ip link add name one type veth peer name two; nsenter --target 1 --net true
  iptables -N LOSE; iptables -A FORWARD -p tcp --dport 1 -j LOSE
  mount -t tmpfs tmpfs /tmp; cd /tmp; truncate -s 16M image; mkfs.ext4 -q image; mkdir disk; mount -o loop image disk`;

/** Returns why this machine cannot run a campaign, or undefined if it can. */
export function skipReason(): string | undefined {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return 'it needs root on Linux';
  const missing = PROGRAMS.filter((name) => findProgram(name) === undefined);
  if (missing.length > 0) return `it needs ${missing.join(', ')}`;
  const { status, stderr } = spawnSync('unshare', [...UNSHARE, 'sh', '-ec', TRIAL], {
    env: { PATH },
    encoding: 'utf8',
  });
  return status === 0 ? undefined : `it needs namespaces, iptables and loop devices (${stderr?.trim().split('\n')[0]})`;
}

/** Whether `runConfined` has started this process. */
export function isConfined(): boolean {
  const outside = process.env[OUTSIDE]?.split(' ');
  return process.pid === 1 && outside !== undefined && namespaces().every((name) => !outside.includes(name));
}

/** Starts this program again as process 1 of new namespaces, and resolves to its exit status. */
export async function runConfined(args: readonly string[]): Promise<number> {
  const child = spawn('unshare', [...UNSHARE, process.execPath, ...process.argv.slice(1), ...args], {
    // Node.js would parse the extra certificates at each of the many starts.
    env: { ...process.env, PATH, NODE_EXTRA_CA_CERTS: '', [OUTSIDE]: namespaces().join(' ') },
    // The program exits when this pipe closes, so it cannot outlive its parent.
    stdio: ['pipe', 'inherit', 'inherit'],
  });
  const [status] = await once(child, 'exit');
  return status ?? 1;
}

/** Runs shell commands, and resolves to their output. It refuses to run in the machine's own namespaces. */
export async function shell(script: string, ...args: string[]): Promise<string> {
  assert(isConfined(), 'a campaign changes only its own namespaces');
  return (await promisify(execFile)('sh', ['-ec', script, 'sh', ...args])).stdout;
}

/** Returns a function that runs actions one after the other. */
export function inTurns(): <Result>(action: () => Promise<Result>) => Promise<Result> {
  let last: Promise<unknown> = Promise.resolve();
  return (action) => {
    const result = last.then(action);
    last = result.catch(() => undefined);
    return result;
  };
}

function namespaces(): string[] {
  return ['net', 'mnt'].map((kind) => readlinkSync(`/proc/self/ns/${kind}`));
}
