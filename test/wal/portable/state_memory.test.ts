import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { RecordKind } from '../../../src/ts/wal/engine.js';
import { LogContents } from '../../../src/ts/wal/portable/contents.js';
import { openPortable } from '../../../src/ts/wal/portable.js';

test('stores a state record in its own buffer, not in a slab of the buffer pool', async (t) => {
  const root = mkdtempSync(join(tmpdir(), 'phxqueue-state-'));
  t.teardown(() => rmSync(root, { recursive: true, force: true }));
  const options = { folder: join(root, 'log'), identity: new Uint8Array(16), segment_bytes: 65_536 };
  const body = Buffer.from('a state');
  // `state` returns a copy, so the test inspects the buffers that the engine stores.
  const pinned_bytes: number[] = [];
  const { put } = LogContents.prototype;
  LogContents.prototype.put = function recorded(record, stored): void {
    if (stored !== null) pinned_bytes.push(stored.buffer.byteLength);
    put.call(this, record, stored);
  };
  const written = await openPortable(options);
  const record = { kind: RecordKind.state, group: 0, instance: 0, body: [body] };
  t.is(await new Promise((resolve) => written.append([record], resolve)), null);
  await written.close();
  const reopened = await openPortable(options);
  t.deepEqual(reopened.state(0, 0), new Uint8Array(body));
  t.deepEqual(pinned_bytes, [body.length, body.length]);
  await reopened.close();
});
