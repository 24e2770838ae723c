// Lets only one build run in a checkout at a time. A supervisor process holds the lock and runs the build in a process
// group of its own. It kills that group if its caller dies, so that no orphaned npm or compiler disturbs the next build.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants, openSync, statSync } from 'node:fs';
import { createServer } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

const supervisor_path = fileURLToPath(import.meta.url);
const root = fileURLToPath(new URL('../..', import.meta.url));
const POLL_MS = 200;
/** The flag of macOS and the BSDs that locks a file while it is open. */
const O_EXLOCK = 0x20;
/** Some versions of Node.js pad a shorter abstract socket name, and would not see the lock of the others. */
const SOCKET_NAME_BYTES = 108;
/** On Windows, the children of a Node.js process end with it. */
const HAS_PROCESS_GROUPS = process.platform !== 'win32';

/** Waits for the checkout's lock, and runs Node.js with `args` under it. Resolves to whether that succeeded. */
export async function runLocked(args) {
  const supervisor = spawn(process.execPath, [supervisor_path, ...args], {
    cwd: root,
    detached: HAS_PROCESS_GROUPS,
    stdio: ['pipe', 'inherit', 'inherit'],
  });
  const [status] = await once(supervisor, 'exit');
  if (status !== 0) killGroup(supervisor.pid);
  return status === 0;
}

async function supervise(args) {
  // The pipe closes when the caller ends, even after SIGKILL.
  process.stdin.resume().on('close', () => {
    killGroup(process.pid);
    process.exit(1);
  });
  if (!(await tryLock())) {
    console.error('Waiting for another process that is building PhxQueue in this folder ...');
    while (!(await tryLock())) await delay(POLL_MS);
  }
  const build = spawn(process.execPath, args, { stdio: ['ignore', 'inherit', 'inherit'] });
  const [status, signal] = await once(build, 'exit');
  if (signal !== null) console.error(`the build was ended by ${signal}`);
  process.exit(status ?? 1);
}

/** Takes a lock that the operating system releases when this process ends, so that no lock is ever stale. */
async function tryLock() {
  const { dev, ino } = statSync(root, { bigint: true });
  const name = `phxqueue-build-${dev}-${ino}`;
  const listen = (path) => once(createServer().listen(path), 'listening');
  try {
    if (process.platform === 'linux') await listen(`\0${name}`.padEnd(SOCKET_NAME_BYTES, '-'));
    else if (process.platform === 'win32') await listen(`\\\\.\\pipe\\${name}`);
    else openSync(supervisor_path, constants.O_RDONLY | constants.O_NONBLOCK | O_EXLOCK);
  } catch (error) {
    if (error.code === 'EADDRINUSE' || error.code === 'EAGAIN') return false;
    // Some sandboxes and file systems have no such lock, and a single build needs none.
    console.error(`cannot lock this folder (${error.code}); run only one build at a time`);
  }
  return true;
}

function killGroup(leader) {
  if (!HAS_PROCESS_GROUPS) return;
  try {
    process.kill(-leader, 'SIGKILL');
  } catch {
    // All processes of the group have ended.
  }
}

if (process.argv[1] === supervisor_path) await supervise(process.argv.slice(2));
