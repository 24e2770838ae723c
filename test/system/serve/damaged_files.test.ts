/** Damages the small files beside a node's log. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import type { ServeProcess } from '../../../harness/serve_cluster.js';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { initialList } from '../../../src/ts/serve/changes.js';
import { DataFolder } from '../../../src/ts/serve/data_folder.js';
import { agreedList } from '../../../src/ts/serve/record_repair.js';
import { scratchFolder } from '../../support/folders.js';
import { like } from '../../support/like.js';
import { startCluster } from '../../support/processes.js';

const LIST = initialList(['127.0.0.1:7401', '127.0.0.1:7403', '127.0.0.1:7405']);

const read = ({ data }: Pick<ServeProcess, 'data'>, name: string): string => readFileSync(join(data, name), 'utf8');

function edit(node: Pick<ServeProcess, 'data'>, name: string, change: (text: string) => string): void {
  writeFileSync(join(node.data, name), change(read(node, name)));
}

test.serial('repairs a flipped bit anywhere in either file of the record', async (t) => {
  const data = scratchFolder(t);
  const folder = await DataFolder.open(data);
  t.teardown(() => folder.close());
  const record = { id: 2, list: LIST };
  await folder.write(record);
  const sound = read({ data }, 'cluster.json');
  for (let at = 0; at < sound.length; at += 7) {
    const name = at % 2 === 0 ? 'cluster.json' : 'cluster.json.copy';
    const bytes = Buffer.from(sound);
    bytes.writeUInt8(bytes.readUInt8(at) ^ (1 << (at % 8)), at);
    writeFileSync(join(data, name), bytes);
    t.deepEqual(await folder.read(), record);
    t.is(read({ data }, name), sound);
  }
  rmSync(join(data, 'cluster.json'));
  t.deepEqual(await folder.read(), record);
  like(t, JSON.parse(read({ data }, 'cluster.json')), { format: 1, ...record }, 'release 0.2.0 finds its fields');
});

test('replaces a member list only if more nodes agree on another one of the same version', (t) => {
  const other = { ...LIST, last_id: 7 };
  t.is(agreedList(LIST, [other, null], SILENT_LOGGER), LIST);
  t.is(agreedList(LIST, [other, { ...other, version: 1 }], SILENT_LOGGER), LIST);
  t.deepEqual(agreedList(LIST, [other, { ...other }], SILENT_LOGGER), other);
});

test.serial('a single node repairs its identity file and its record, and reports a damaged admin key', async (t) => {
  const cluster = await startCluster(t, { args: ['--require-keys'] });
  const node = cluster.node(0);
  await node.stop();
  const names = ['identity.json', 'cluster.json'];
  const sound = names.map((name) => read(node, name));
  edit(node, 'identity.json', (text) => text.replace('"replica":1', '"replica":3'));
  edit(node, 'cluster.json', () => '');
  edit(node, 'admin.key', (text) => text.slice(1));
  edit(node, 'status-keys.json', (text) => text.replace('true', 'false'));
  await node.start().ready();
  for (const line of [/damaged identity/, /from its copy/, /holds no key/, /status-keys/]) await node.logged(line);
  t.deepEqual(
    names.map((name) => read(node, name)),
    sound,
  );
});
