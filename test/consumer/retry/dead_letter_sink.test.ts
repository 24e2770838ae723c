/** Dead letters go to the store, or to the consumer's fallback file. */
import { appendFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { type DeadLetter, DeadLetterFile } from '../../../src/ts/consumer/retry/dead_letter_file.js';
import { DeadLetterSink } from '../../../src/ts/consumer/retry/dead_letter_sink.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { deploy } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

function fileOf(t: ExecutionContext): DeadLetterFile {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-letters-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  return new DeadLetterFile(join(folder, 'letters.jsonl'));
}

function deadLetterAt(cursor_id: bigint): DeadLetter {
  const location = { topic_id: 1000, consumer_group_id: 1, store_id: 1, queue_id: 0, cursor_id, pub_id: 1 };
  const item = { handle_id: 1, uin: 7n, count: 2, client_id: '', buffer_type: 0, buffer: Buffer.from('a') };
  return { reason: 'it failed', ret: -1, ...location, ...item };
}

/** Returns the cursor of each line in the file, or null for a line that is not valid JSON. */
function cursorsIn({ path }: DeadLetterFile): (string | null)[] {
  const lines = readFileSync(path, 'utf8').trimEnd().split('\n');
  return lines.map((line) => {
    try {
      return JSON.parse(line).cursor_id;
    } catch {
      return null;
    }
  });
}

test('writes a dead letter to the file only if it does not fit in the store', async (t) => {
  const { global_config_path } = await deploy(t);
  const files = loadGlobalConfig(global_config_path).requireTopic('test', { file: '', key: '' });
  const file = fileOf(t);
  const buried: bigint[] = [];
  const sink = new DeadLetterSink(
    {
      bury: async (_route, letters) => {
        const [cursor_id = 0n] = letters.map((dead_letter) => dead_letter.cursor_id ?? 0n);
        if (cursor_id === 2n) return RetCode.SIZE_TOO_LARGE;
        buried.push(cursor_id);
        return RetCode.OK;
      },
    },
    file,
  );
  const failed = [1n, 2n, 3n].map((cursor_id) => ({ item: queueItem('a', 7n), dead_letter: deadLetterAt(cursor_id) }));
  t.deepEqual(await sink.save(files, failed), { in_store: 2, in_file: 1, file: file.path });
  t.deepEqual(buried, [1n, 3n]);
  t.deepEqual(cursorsIn(file), ['2']);
});

test('starts a new line after a torn write', async (t) => {
  const file = fileOf(t);
  await file.append([deadLetterAt(1n)]);
  appendFileSync(file.path, '{"time":"20');
  await file.append([deadLetterAt(2n), deadLetterAt(3n)]);
  t.deepEqual(cursorsIn(file), ['1', null, '2', '3']);
});
