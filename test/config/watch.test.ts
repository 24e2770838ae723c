import { mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { lineLogger, SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { type GlobalConfig, loadGlobalConfig } from '../../src/ts/config/global_config.js';
import { configError } from '../../src/ts/config/report.js';
import { type ConfigState, ConfigWatch, config_events } from '../../src/ts/config/watch.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';
import { temporaryFolder, topicFile, topicFiles, writeFiles } from './files.js';

interface Watched {
  readonly folder: string;
  readonly lines: string[];
  readonly accepted: GlobalConfig[];
  readonly state: ConfigState;
  /** If set, `accept` refuses every configuration with this reason. */
  refusal: string | null;
  /** Resolves once the condition is true. It is checked whenever a line is logged. */
  until(condition: () => boolean): Promise<void>;
}

/** Watches the files of a small topic. The default `poll_ms` is so long that only file system events cause reloads. */
function watched(t: ExecutionContext, poll_ms = 1_000_000): Watched {
  const folder = temporaryFolder(t);
  writeFiles(folder, topicFiles());
  const lines: string[] = [];
  const accepted: GlobalConfig[] = [];
  const checks = new Set<() => void>();
  const watch = new ConfigWatch({
    config: loadGlobalConfig('global.conf', { base: folder }),
    base: folder,
    accept: (config) => {
      if (fixture.refusal !== null) throw configError({ file: 'x.conf', key: 'y' }, fixture.refusal, 'fix it');
      accepted.push(config);
    },
    logger: lineLogger((level, line) => {
      lines.push(`${level}: ${line}`);
      for (const check of [...checks]) check();
    }),
    poll_ms,
    settle_ms: 20,
  });
  t.teardown(() => watch.close());
  const fixture: Watched = {
    folder,
    lines,
    accepted,
    refusal: null,
    get state() {
      return watch.state;
    },
    until: (condition) =>
      new Promise((resolve, reject) => {
        const timer = setTimeout(() => reject(new Error(`timed out\n${lines.join('\n')}`)), TEST_TIMEOUT_MS);
        const check = (): void => {
          if (!condition()) return;
          clearTimeout(timer);
          checks.delete(check);
          resolve();
        };
        checks.add(check);
        check();
      }),
  };
  return fixture;
}

function limitOf(config: GlobalConfig | undefined): number | undefined {
  return config?.topicByName('small')?.topic.topic.batch_limit;
}

function topicWithLimit(batch_limit: number): unknown {
  return topicFile({ topic: { topic_id: 7, handle_ids: [1, 2], batch_limit } });
}

test('reloads an overwritten file', async (t) => {
  const fixture = watched(t);
  const { loaded_at_ms } = fixture.state;
  writeFiles(fixture.folder, { 'topic.conf': topicWithLimit(17) });
  await fixture.until(() => limitOf(fixture.accepted.at(-1)) === 17 && fixture.state.reloads > 0);
  t.true(fixture.state.loaded_at_ms >= loaded_at_ms);
  t.is(fixture.state.reload_failures, 0);
});

test('polling detects a change that causes no file system event', async (t) => {
  const fixture = watched(t, 20);
  // The watched folder holds only a symlink to the file, as with files mounted into a container.
  writeFiles(fixture.folder, { 'mounted/topic.conf': topicWithLimit(1) });
  rmSync(join(fixture.folder, 'topic.conf'));
  symlinkSync(join(fixture.folder, 'mounted', 'topic.conf'), join(fixture.folder, 'topic.conf'));
  await fixture.until(() => limitOf(fixture.accepted.at(-1)) === 1);
  writeFiles(fixture.folder, { 'mounted/topic.conf': topicWithLimit(22) });
  await fixture.until(() => limitOf(fixture.accepted.at(-1)) === 22);
  t.pass();
});

test('reloads a file that is replaced by a rename', async (t) => {
  const fixture = watched(t);
  writeFiles(fixture.folder, { 'topic.new': topicWithLimit(18) });
  renameSync(join(fixture.folder, 'topic.new'), join(fixture.folder, 'topic.conf'));
  await fixture.until(() => limitOf(fixture.accepted.at(-1)) === 18);
  t.pass();
});

test('reloads consecutive changes together when they are valid only as a set', async (t) => {
  const fixture = watched(t);
  const global = {
    topic_infos: [
      { topic_id: 8, topic_name: 'small', topic_config_path: 'topic.conf', store_config_path: 'store.conf' },
    ],
  };
  writeFileSync(join(fixture.folder, 'global.conf'), JSON.stringify(global));
  writeFiles(fixture.folder, { 'topic.conf': topicFile({ topic: { topic_id: 8 } }) });
  await fixture.until(() => fixture.accepted.length > 0);
  t.is(fixture.accepted[0]?.topics[0]?.info.topic_id, 8);
});

test('keeps the previous configuration when files are invalid, and logs and counts the failure once', async (t) => {
  const fixture = watched(t, 20);
  const reasons: string[] = [];
  t.teardown(config_events.reload_fail.subscribe(({ reason }) => reasons.push(reason)));
  writeFileSync(join(fixture.folder, 'topic.conf'), '{ "topic": { "topic_id": 7, }, "pubs": [');
  await fixture.until(() => fixture.state.reload_failures === 1);
  const { loaded_at_ms } = fixture.state;
  t.deepEqual(fixture.accepted, []);
  t.regex(fixture.lines.at(-1) ?? '', /^error: changed configuration refused.*topic\.conf: is not valid JSON/);
  t.true(reasons.some((reason) => reason.includes('topic.conf')));
  // A different error counts as a new failure.
  writeFiles(fixture.folder, { 'topic.conf': topicWithLimit(0) });
  await fixture.until(() => fixture.state.reload_failures === 2);
  t.regex(fixture.state.refused ?? '', /batch_limit/);
  t.is(fixture.state.loaded_at_ms, loaded_at_ms);
  writeFiles(fixture.folder, { 'topic.conf': topicWithLimit(19) });
  await fixture.until(
    () => limitOf(fixture.accepted.at(-1)) === 19 && fixture.lines.at(-1)?.startsWith('info') === true,
  );
  t.is(fixture.state.refused, null);
  t.is(fixture.state.reload_failures, 2);
});

test('retries a configuration that the program refused, even if no file changed', async (t) => {
  const fixture = watched(t, 20);
  fixture.refusal = 'is not what is wanted';
  writeFiles(fixture.folder, { 'topic.conf': topicWithLimit(20) });
  await fixture.until(() => fixture.state.refused?.includes('is not what is wanted') === true);
  fixture.refusal = null;
  await fixture.until(
    () => limitOf(fixture.accepted.at(-1)) === 20 && fixture.lines.at(-1)?.startsWith('info') === true,
  );
  t.is(fixture.state.reload_failures, 1);
});

test('tolerates a briefly missing file, and follows a path into another folder', async (t) => {
  const fixture = watched(t);
  rmSync(join(fixture.folder, 'store.conf'));
  await fixture.until(() => fixture.state.reload_failures === 1);
  mkdirSync(join(fixture.folder, 'elsewhere'));
  writeFiles(fixture.folder, {
    'elsewhere/store.conf': topicFiles()['store.conf'],
    'global.conf': {
      topic_infos: [
        {
          topic_id: 7,
          topic_name: 'small',
          topic_config_path: 'topic.conf',
          store_config_path: 'elsewhere/store.conf',
        },
      ],
    },
  });
  await fixture.until(() => fixture.accepted.length === 1);
  // The new folder is watched too.
  writeFiles(fixture.folder, { 'elsewhere/store.conf': { stores: [] } });
  await fixture.until(() => fixture.state.reload_failures === 2);
  t.regex(fixture.state.refused ?? '', /there is no store/);
});

test('stops reloading after close', async (t) => {
  const folder = temporaryFolder(t);
  writeFiles(folder, topicFiles());
  const accepted: GlobalConfig[] = [];
  const watch = new ConfigWatch({
    config: loadGlobalConfig('global.conf', { base: folder }),
    base: folder,
    accept: (config) => accepted.push(config),
    logger: SILENT_LOGGER,
    poll_ms: 1,
    settle_ms: 1,
  });
  const other = watched(t, 1);
  watch.close();
  writeFiles(folder, { 'topic.conf': topicWithLimit(21) });
  writeFiles(other.folder, { 'topic.conf': topicWithLimit(21) });
  await other.until(() => other.accepted.length > 0);
  t.deepEqual(accepted, []);
});
