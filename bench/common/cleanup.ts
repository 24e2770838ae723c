/** Removes a benchmark's processes and files when it ends, even if a signal ends it. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
/** The shell convention for SIGINT, used here for all of `SIGNALS`. */
const INTERRUPTED_EXIT_CODE = 130;

/** The pending cleanups, oldest first. */
const undos: (() => Promise<unknown>)[] = [];
/** Set by a signal to a promise that never settles, so that `withCleanup` does not return before the process exits. */
let interrupted: Promise<never> | null = null;

/** Calls `use`, then `undo`. It also calls `undo` if a signal interrupts the process. */
export async function withCleanup<T>(undo: () => Promise<unknown>, use: () => Promise<T>): Promise<T> {
  if (undos.length === 0) for (const signal of SIGNALS) process.on(signal, interrupt);
  undos.push(undo);
  try {
    return await use();
  } finally {
    await interrupted;
    try {
      await undo();
    } finally {
      await interrupted;
      undos.splice(undos.indexOf(undo), 1);
      if (undos.length === 0) for (const signal of SIGNALS) process.off(signal, interrupt);
    }
  }
}

/** Calls `use` with a new temporary folder, and removes the folder afterwards. */
export async function withFolder<T>(use: (folder: string) => Promise<T>, parent = tmpdir()): Promise<T> {
  const folder = await mkdtemp(join(parent, 'phxqueue-bench-'));
  // Retry, because a log that is still open may create files during the removal.
  const remove = (): Promise<void> => rm(folder, { recursive: true, force: true, maxRetries: 5 });
  return withCleanup(remove, () => use(folder));
}

async function interrupt(): Promise<void> {
  if (interrupted !== null) return;
  interrupted = new Promise(() => undefined);
  // Calls in flight will fail as the servers stop. Those errors are noise.
  process.on('uncaughtException', () => undefined);
  console.error('\ninterrupted: stopping the servers and removing temporary files');
  const newest_first = undos.toReversed();
  // Clean up twice, because the interrupted code may start a server during the first pass.
  for (const undo of [...newest_first, ...newest_first]) await undo().catch((error: unknown) => console.error(error));
  process.exit(INTERRUPTED_EXIT_CODE);
}
