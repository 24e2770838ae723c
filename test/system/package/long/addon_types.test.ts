// Checks that the committed declarations of the addon match the Rust sources.
import test from 'ava';
import { loadNative } from '../../../../src/ts/common/addon/loader.js';
import { Run } from '../../../support/processes.js';

const COMPILE_MS_MAX = 1_200_000;
const native = loadNative();

const addonTest = 'binding' in native ? test.serial : test.skip;

addonTest('the declarations equal those that @napi-rs/cli generates', async (t) => {
  t.timeout(COMPILE_MS_MAX);
  await t.notThrowsAsync(new Run(process.execPath, ['scripts/build/napi.mjs', '--check']).succeeded());
});
