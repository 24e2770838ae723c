import { mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { type GlobalConfig, loadGlobalConfig } from '../../src/ts/config/global_config.js';
import { configError } from '../../src/ts/config/report.js';
import { type ConfigState, ConfigWatch, config_events } from '../../src/ts/config/watch.js';
import { PATIENCE_MS } from '../support/patience.js';
import { temporaryFolder, topicFile, topicFiles, writeFiles } from './files.js';

interface Watched {
  readonly folder: string;
  readonly lines: string[];
  readonly accepted: GlobalConfig[];
  readonly state: ConfigState;
  /** Refuses what is loaded from now on. */
  refusal: string | null;
  /** Resolves once something holds; it is looked at whenever a line is logged. */
  until(holds: () => boolean): Promise<void>;
}

/** Watches the files of a small topic. `poll_ms` so long that only the operating system tells, unless a test says so. */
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
      if (made.refusal !== null) throw configError({ file: 'x.conf', key: 'y' }, made.refusal, 'mend it');
      accepted.push(config);
    },
    log: (level, line) => {
      lines.push(`${level}: ${line}`);
      for (const check of [...checks]) check();
    },
    poll_ms,
    settle_ms: 20,
  });
  t.teardown(() => watch.close());
  const made: Watched = {
    folder,
    lines,
    accepted,
    refusal: null,
    get state() {
      return watch.state;
    },
    until: (holds) =>
      new Promise((resolve, reject) => {
        const timer = setTimeout(() => reject(new Error(`gave up\n${lines.join('\n')}`)), PATIENCE_MS);
        const check = (): void => {
          if (!holds()) return;
          clearTimeout(timer);
          checks.delete(check);
          resolve();
        };
        checks.add(check);
        check();
      }),
  };
  return made;
}

function limitOf(config: GlobalConfig | undefined): number | undefined {
  return config?.topicByName('small')?.topic.topic.batch_limit;
}

function topicWithLimit(batch_limit: number): unknown {
  return topicFile({ topic: { topic_id: 7, handle_ids: [1, 2], batch_limit } });
}

test('a file that is written over is loaded', async (t) => {
  const made = watched(t);
  const { loaded_at_ms } = made.state;
  writeFiles(made.folder, { 'topic.conf': topicWithLimit(17) });
  await made.until(() => limitOf(made.accepted.at(-1)) === 17 && made.state.reloads > 0);
  t.true(made.state.loaded_at_ms >= loaded_at_ms);
  t.is(made.state.reload_failures, 0);
});

test('a change of which the operating system tells nothing is found by looking from time to time', async (t) => {
  const made = watched(t, 20);
  // The folder that is watched has only a link to the file, as where files are mounted into a container.
  writeFiles(made.folder, { 'mounted/topic.conf': topicWithLimit(1) });
  rmSync(join(made.folder, 'topic.conf'));
  symlinkSync(join(made.folder, 'mounted', 'topic.conf'), join(made.folder, 'topic.conf'));
  await made.until(() => limitOf(made.accepted.at(-1)) === 1);
  writeFiles(made.folder, { 'mounted/topic.conf': topicWithLimit(22) });
  await made.until(() => limitOf(made.accepted.at(-1)) === 22);
  t.pass();
});

test('a file that another one is put in the place of is loaded', async (t) => {
  const made = watched(t);
  writeFiles(made.folder, { 'topic.new': topicWithLimit(18) });
  renameSync(join(made.folder, 'topic.new'), join(made.folder, 'topic.conf'));
  await made.until(() => limitOf(made.accepted.at(-1)) === 18);
  t.pass();
});

test('files that are changed one after the other count together: the set is valid only as a whole', async (t) => {
  const made = watched(t);
  const global = {
    topic_infos: [
      { topic_id: 8, topic_name: 'small', topic_config_path: 'topic.conf', store_config_path: 'store.conf' },
    ],
  };
  writeFileSync(join(made.folder, 'global.conf'), JSON.stringify(global));
  writeFiles(made.folder, { 'topic.conf': topicFile({ topic: { topic_id: 8 } }) });
  await made.until(() => made.accepted.length > 0);
  t.is(made.accepted[0]?.topics[0]?.info.topic_id, 8);
});

test('a bad set is refused with its finding, said and counted once, and the one loaded before stays', async (t) => {
  const made = watched(t, 20);
  const heard: string[] = [];
  t.teardown(config_events.reload_fail.subscribe(({ reason }) => heard.push(reason)));
  writeFileSync(join(made.folder, 'topic.conf'), '{ "topic": { "topic_id": 7, }, "pubs": [');
  await made.until(() => made.state.reload_failures === 1);
  const { loaded_at_ms } = made.state;
  t.deepEqual(made.accepted, []);
  t.regex(made.lines.at(-1) ?? '', /^error: changed configuration refused.*topic\.conf: is no JSON/);
  t.true(heard.some((reason) => reason.includes('topic.conf')));
  // Something else that is wrong is another finding.
  writeFiles(made.folder, { 'topic.conf': topicWithLimit(0) });
  await made.until(() => made.state.reload_failures === 2);
  t.regex(made.state.refused ?? '', /batch_limit/);
  t.is(made.state.loaded_at_ms, loaded_at_ms);
  writeFiles(made.folder, { 'topic.conf': topicWithLimit(19) });
  await made.until(() => limitOf(made.accepted.at(-1)) === 19 && made.lines.at(-1)?.startsWith('info') === true);
  t.is(made.state.refused, null);
  t.is(made.state.reload_failures, 2);
});

test('a set that its program refuses is tried again: what was missing may be elsewhere', async (t) => {
  const made = watched(t, 20);
  made.refusal = 'is not what is wanted';
  writeFiles(made.folder, { 'topic.conf': topicWithLimit(20) });
  await made.until(() => made.state.refused?.includes('is not what is wanted') === true);
  made.refusal = null;
  await made.until(() => limitOf(made.accepted.at(-1)) === 20 && made.lines.at(-1)?.startsWith('info') === true);
  t.is(made.state.reload_failures, 1);
});

test('a file that is missing for a moment changes nothing, one in another folder is found', async (t) => {
  const made = watched(t);
  rmSync(join(made.folder, 'store.conf'));
  await made.until(() => made.state.reload_failures === 1);
  mkdirSync(join(made.folder, 'elsewhere'));
  writeFiles(made.folder, {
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
  await made.until(() => made.accepted.length === 1);
  // From now on that folder is watched.
  writeFiles(made.folder, { 'elsewhere/store.conf': { stores: [] } });
  await made.until(() => made.state.reload_failures === 2);
  t.regex(made.state.refused ?? '', /there is no store/);
});

test('what is closed watches no more', async (t) => {
  const folder = temporaryFolder(t);
  writeFiles(folder, topicFiles());
  const accepted: GlobalConfig[] = [];
  const watch = new ConfigWatch({
    config: loadGlobalConfig('global.conf', { base: folder }),
    base: folder,
    accept: (config) => accepted.push(config),
    log: () => undefined,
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
