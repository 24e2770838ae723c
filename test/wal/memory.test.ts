import { execFileSync } from 'node:child_process';
import test from 'ava';
import { loadNative } from '../../src/ts/wal/native_binding.js';
import { collect } from '../support/collector.js';
import { PATIENCE_MS } from '../support/patience.js';

const BLOCK_BYTES = 64 * 1024;
const BLOCKS = 1_024;
/** One of so many blocks stays: what lies empty between them is not at the end of the heap. */
const STAYS = 64;

const native = loadNative();
const lack =
  'reason' in native
    ? native.reason
    : JSON.stringify(process.report.getReport()).includes('glibcVersionRuntime')
      ? null
      : 'other allocators than that of glibc give memory back by themselves';
if (lack !== null) console.log(`the test of memory that is given back is skipped: ${lack}`);
const glibc_test = lack === null ? test : test.skip;
const native_test = 'binding' in native ? test : test.skip;

function resident(): number {
  // A thread beside may still be freeing the buffers of the first collection; the second one waits for it.
  collect();
  collect();
  return process.memoryUsage.rss();
}

glibc_test('memory that lies empty between what is in use is given back', async (t) => {
  if ('reason' in native) return t.fail(native.reason);
  const blocks = Array.from({ length: BLOCKS }, () => Buffer.alloc(BLOCK_BYTES, 1));
  const kept = blocks.filter((_, at) => at % STAYS === 0);
  blocks.length = 0;
  const before = resident();
  await native.binding.giveMemoryBack();
  t.true(before - resident() > (BLOCKS * BLOCK_BYTES) / 2);
  t.true(kept.every((block) => block.every((byte) => byte === 1)));
});

native_test('a collection that was begun marks in steps, and comes to its end by itself', (t) => {
  const program = `
    import { loadNative } from '${new URL('../../src/ts/wal/native_binding.js', import.meta.url)}';
    const { binding } = loadNative();
    const waiting = setTimeout(() => console.log('never collected'), ${PATIENCE_MS});
    globalThis.registry = new FinalizationRegistry(() => clearTimeout(waiting));
    registry.register({}, null);
    setImmediate(binding.beginCollection);`;
  // Else V8 would collect after some seconds of rest in any case.
  const args = ['--no-memory-reducer', '--trace-gc', '--input-type=module', '--eval', program];
  const output = execFileSync(process.execPath, args, { encoding: 'utf8' });
  t.regex(output, /Mark-Compact.*since start of marking/);
  t.notRegex(output, /never collected/);
});
