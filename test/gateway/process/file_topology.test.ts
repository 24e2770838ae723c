import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { watchFileTopology } from '../../../src/ts/gateway/process/file_topology.js';
import { temporaryFolder, topicFile, topicFiles, writeFiles } from '../../config/files.js';

/** Loads the topics with these names, whose ids count from 7. */
function load(t: ExecutionContext, names: readonly string[], changes: Record<string, unknown> = {}): void {
  const folder = temporaryFolder(t);
  const files = topicFiles(changes);
  const topic_infos = names.map((topic_name, at) => {
    const topic_id = 7 + at;
    files[`${topic_name}.conf`] = topicFile({ topic: { topic_id, handle_ids: [1] } });
    const paths = ['consumer', 'store', 'scheduler', 'lock'].map((kind) => [
      `${kind}_config_path`,
      join(folder, `${kind}.conf`),
    ]);
    return {
      topic_id,
      topic_name,
      topic_config_path: join(folder, `${topic_name}.conf`),
      ...Object.fromEntries(paths),
    };
  });
  writeFiles(folder, { ...files, 'global.conf': { topic_infos } });
  watchFileTopology({ global_config_path: join(folder, 'global.conf') }, SILENT_LOGGER).close();
}

test('a gateway refuses a topic without a store', (t) => {
  const changes = { 'store.conf': { stores: [] } };
  t.throws(() => load(t, ['small'], changes), { code: 'CONFIG', message: /there is no store/ });
});

test('a gateway does not choose among several topics', (t) => {
  t.throws(() => load(t, ['small', 'other']), { code: 'CONFIG', message: /has the topics small, other.*--topic/ });
});
