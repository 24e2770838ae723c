/** Shared helpers for tests that use a log. */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { type LogEngine, type LogRecord, RecordKind } from '../../src/ts/wal/engine.js';
import { isLockName } from '../../src/ts/wal/folder_lock.js';
import { nativeAvailable, type OpenLogOptions, openLog } from '../../src/ts/wal/open.js';

/** 'native' or 'portable'. */
export type EngineName = LogEngine['engine'];

const native = nativeAvailable();
if (!native.available) console.log(`tests of the native engine are skipped: ${native.reason}`);

/** The engines that are available on this machine. */
export const engines: readonly EngineName[] = native.available ? ['portable', 'native'] : ['portable'];

/** The identity of test logs. */
export const identity = new Uint8Array(16).fill(0xa5);

/** Creates a folder that is removed after the test. */
export function temporaryFolder(t: ExecutionContext, parent = tmpdir()): string {
  const folder = mkdtempSync(join(parent, 'phxqueue-wal-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Opens a log that is closed after the test. */
export async function open(
  t: ExecutionContext,
  engine: EngineName,
  folder: string,
  options: Partial<OpenLogOptions> = {},
): Promise<LogEngine> {
  const log = await openLog({ engine, folder, identity, segment_bytes: 64 * 1024, ...options });
  t.teardown(() => log.close());
  return log;
}

/** Like `temporaryFolder`, but on a RAM disk if there is one. For tests that open many logs and need no real syncs. */
export function folderInMemory(t: ExecutionContext): string {
  return temporaryFolder(t, existsSync('/dev/shm') ? '/dev/shm' : tmpdir());
}

/** Builds an entry record. */
export function entry(group: number, instance: number, body: string | Uint8Array): LogRecord {
  return { kind: RecordKind.entry, group, instance, body: [Buffer.from(body)] };
}

/** Builds a state record: a small value, such as a Paxos promise, whose latest version the log keeps in memory. */
export function state(group: number, slot: number, body: string | Uint8Array): LogRecord {
  return { kind: RecordKind.state, group, instance: slot, body: [Buffer.from(body)] };
}

/** Appends the records and waits until they are durable. */
export function append(log: LogEngine, ...records: LogRecord[]): Promise<void> {
  return new Promise((resolve, reject) => {
    log.append(records, (error) => (error === null ? resolve() : reject(error)));
  });
}

/** Decodes a body as UTF-8. */
export function text(bytes: Uint8Array | null): string | null {
  return bytes === null ? null : Buffer.from(bytes).toString();
}

/** Reads all entries of a group as [instance, text] pairs. */
export async function entriesOf(log: LogEngine, group: number): Promise<[number, string | null][]> {
  const entries = await log.readRange(group, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
  return entries.map(({ instance, body }) => [instance, text(body)]);
}

/** Reads the files of a log by name, except its lock. */
export function filesOf(folder: string): Map<string, Buffer> {
  const names = readdirSync(folder).filter((name) => !isLockName(name));
  return new Map(names.sort().map((name) => [name, readFileSync(join(folder, name))]));
}

/** Replaces the content of `folder` with these files, and returns the folder. */
export function putFiles(folder: string, files: Map<string, Buffer>): string {
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder);
  for (const [name, bytes] of files) writeFileSync(join(folder, name), bytes);
  return folder;
}
