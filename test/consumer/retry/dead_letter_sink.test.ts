/** Where items at the end of their chains are kept. */
import { appendFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { type DeadLetter, DeadLetterFile } from '../../../src/ts/consumer/retry/dead_letter_file.js';
import { DeadLetterHome } from '../../../src/ts/consumer/retry/dead_letter_sink.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { deploy } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

function fileOf(t: ExecutionContext): DeadLetterFile {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-letters-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  return new DeadLetterFile(join(folder, 'letters.jsonl'));
}

function letterAt(cursor_id: bigint): DeadLetter {
  const place = { topic_id: 1000, consumer_group_id: 1, store_id: 1, queue_id: 0, cursor_id, pub_id: 1 };
  const item = { handle_id: 1, uin: 7n, count: 2, client_id: '', buffer_type: 0, buffer: Buffer.from('a') };
  return { reason: 'it failed', ret: -1, ...place, ...item };
}

/** The cursors in the file; null where a line is none of a letter. */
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

test('only what the store has no room for goes to the file', async (t) => {
  const { global_config_path } = await deploy(t);
  const files = loadGlobalConfig(global_config_path).requireTopic('test', { file: '', key: '' });
  const file = fileOf(t);
  const buried: bigint[] = [];
  const home = new DeadLetterHome(
    {
      bury: async (_route, letters) => {
        const [cursor_id = 0n] = letters.map((letter) => letter.cursor_id ?? 0n);
        if (cursor_id === 2n) return RetCode.SIZE_TOO_LARGE;
        buried.push(cursor_id);
        return RetCode.OK;
      },
    },
    file,
  );
  const dying = [1n, 2n, 3n].map((cursor_id) => ({ item: queueItem('a', 7n), letter: letterAt(cursor_id) }));
  t.is(await home.keep(files, dying), `among the dead letters of store 1, 1 of them in ${file.path}`);
  t.deepEqual(buried, [1n, 3n]);
  t.deepEqual(cursorsIn(file), ['2']);
});

test('a letter behind one that was cut short has a line of its own', async (t) => {
  const file = fileOf(t);
  await file.append([letterAt(1n)]);
  appendFileSync(file.path, '{"time":"20');
  await file.append([letterAt(2n), letterAt(3n)]);
  t.deepEqual(cursorsIn(file), ['1', null, '2', '3']);
});
