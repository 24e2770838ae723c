// Runs other test files on Windows under Wine, and on a simulated macOS.
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';
import { INSTALL_MS_MAX, newProject, npm, testWith } from '../project.js';
import { runOnWindows, WINE_PROGRAMS, windowsPath } from '../wine.js';

const RUN = 'dist/test/system/package/run_files.js';
const LAPTOP = 'dist/test/system/package/long/laptop.test.js';
const FILES = ['wal/folder_lock', 'common/platform', 'replica/wal/log_directory'].map(
  (name) => `dist/test/${name}.test.js`,
);

testWith(WINE_PROGRAMS, 'on Windows, the tarball survives a kill, locks its folder and writes files', async (t) => {
  const project = newProject(t, 'a project');
  const pack = "import { pack } from './scripts/pack/packing.mjs'; console.log(pack('.', process.argv[1]));";
  const { stdout } = await new Run(process.execPath, ['--input-type=module', '-e', pack, project]).succeeded();
  await npm(project, 'install', '--no-audit', '--ignore-scripts', stdout.trim());
  const PHXQUEUE_TEST_PACKAGE = windowsPath(join(project, 'node_modules', 'phxqueue'));
  t.regex(await runOnWindows([RUN, LAPTOP], { PHXQUEUE_TEST_PACKAGE }), /tests passed/);
});

testWith(WINE_PROGRAMS, 'on Windows, locks, renames and quarantine work', async (t) => {
  t.timeout(INSTALL_MS_MAX);
  t.regex(await runOnWindows([RUN, ...FILES]), /tests passed/);
});

testWith([], 'on macOS, a node and its locks work in a long path', async (t) => {
  t.timeout(INSTALL_MS_MAX);
  const TMPDIR = join(scratchFolder(t), 'long'.repeat(20));
  mkdirSync(TMPDIR);
  const env = { TMPDIR, NODE_OPTIONS: `--import ${new URL('../like_macos.js', import.meta.url)}` };
  t.regex((await new Run(process.execPath, [RUN, LAPTOP, ...FILES], { env }).succeeded()).stdout, /tests passed/);
});
