/** The setup with a node of `phxqueue serve` in the test's own process. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { startNode } from '../../src/ts/serve/node.js';

/**
 * Starts one node for all tests of a file, and resolves to its URL. A test that blocks the event loop or fakes timers
 * would stop this node too, so it needs `sharedServer` of processes.ts.
 */
export async function nodeInProcess(): Promise<string> {
  const data = await mkdtemp(join(tmpdir(), 'phxqueue-'));
  const node = await startNode({ data, listen: '127.0.0.1:0' });
  await node.whenReady();
  test.after.always(async () => {
    await node.close();
    await rm(data, { recursive: true });
  });
  return node.url;
}
