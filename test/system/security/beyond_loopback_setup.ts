/** What beyond_loopback.test.ts shares with its long cases. */
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import { scratchFolder } from '../../support/folders.js';
import { Run } from '../../support/processes.js';

/** Succeeds if network namespaces and the necessary programs are available. */
export const PROBE = 'unshare -rn sh -c "ip link set lo up && ss -V && curl -V && nsenter -V"';
/** Addresses that are reserved for documentation. */
export const HOSTS = ['192.0.2.1', '192.0.2.2', '192.0.2.3'] as const;

/** Makes a namespace with the addresses of `HOSTS`, and returns functions that run programs in it. */
export async function makeNamespace(t: ExecutionContext) {
  const cwd = scratchFolder(t);
  const addresses = HOSTS.map((host) => `ip address add ${host}/32 dev lo`).join('; ');
  const holder = new Run('unshare', ['-rn', 'sh', '-ec', `ip link set lo up; ${addresses}; echo up; exec cat`], {
    input: null,
  });
  const runs = [holder];
  t.teardown(async () => {
    for (const { child } of runs) child.kill('SIGKILL');
    await Promise.all(runs.map((each) => each.ended()));
  });
  await holder.prints('up');
  const run = (...command: string[]): Run => {
    const enter = ['--target', String(holder.child.pid), '--user', '--net', '--preserve-credentials'];
    const started = new Run('nsenter', [...enter, ...command], { cwd });
    runs.push(started);
    return started;
  };
  /** Resolves to the HTTP status. */
  const curl = async (url: string, ...flags: string[]): Promise<number> => {
    const quiet = ['--silent', '--noproxy', '*', '--output', '/dev/null', '--write-out', '%{http_code}'];
    return Number((await run('curl', ...quiet, ...flags, url).ended()).stdout);
  };
  return { cwd, run, curl };
}

/** The arguments with which curl presents the API key in a file. */
export const bearer = (file: string): string[] => ['-H', `Authorization: Bearer ${readFileSync(file, 'utf8').trim()}`];
