/** Writes data folders with hand-made logs. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { assert } from '../../src/ts/errors.js';
import { bindFolder, type Identity, logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import type { LogEngine } from '../../src/ts/wal/engine.js';
import { segmentName } from '../../src/ts/wal/format/format.js';
import { openLog } from '../../src/ts/wal/open.js';

const SEGMENT_BYTES = 256 * 1024;

/** Opens the log of a data folder, which is created if it is missing, and closes it after `use`. */
export async function withLog<T>(folder: string, identity: Identity, use: (log: LogEngine) => Promise<T>): Promise<T> {
  await bindFolder(folder, identity);
  const options = { folder: join(folder, 'log'), identity: logIdentity(identity), segment_bytes: SEGMENT_BYTES };
  const log = await openLog({ engine: 'portable', sync: false, ...options });
  return use(log).finally(() => log.close());
}

/** Overwrites a text in the first segment, and the given number of bytes before it. */
export function damage(folder: string, text: string, bytes_before = 0): void {
  const path = join(folder, 'log', segmentName(1));
  const bytes = readFileSync(path);
  const at = bytes.indexOf(text);
  assert(at > 0, `the log must contain ${text}`);
  writeFileSync(path, bytes.fill(0xee, at - bytes_before, at + text.length));
}
