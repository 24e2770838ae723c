// Prepares a checkout for its tests.
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { build } from '../build.mjs';
import { CI_PARTS, ROOT } from './parts.mjs';

/** The bundles are built once, because the tests of another part may be running them. */
let bundle_options;

/** Installs the npm packages, and builds the project. */
export async function installAndBuild() {
  // The compiler leaves the output of renamed and deleted tests behind.
  rmSync(join(ROOT, 'dist', 'test'), { recursive: true, force: true });
  // The build installs the packages, so that cargo runs beside npm.
  await build({ installs: true });
}

/**
 * The environments of a part's tests. With `env`, programs start from bundles, except in the soak. With `shipped_env`,
 * they start as they are shipped, and can reach the package registries.
 */
export async function environmentsOf(part) {
  const shipped_env = { ...process.env, PHXQUEUE_TEST_SOAK: part === 'soak' ? '1' : '0' };
  // Many container images set this variable. Each Python process would then compile its packages again.
  delete shipped_env.PYTHONDONTWRITEBYTECODE;
  // The default folder of macOS is too long for the lock of the native engine.
  if (process.platform === 'darwin') shipped_env.TMPDIR = '/private/tmp';
  // Python on Windows would read the guides in a legacy encoding.
  if (process.platform === 'win32') shipped_env.PYTHONUTF8 = '1';
  if (!CI_PARTS.includes(part)) shipped_env.PHXQUEUE_TEST_REAL_LOG = '1';
  if (part === 'soak') return { env: shipped_env, shipped_env };
  bundle_options ??= import('./bundles.mjs').then(({ buildBundles }) => buildBundles());
  const env = { ...shipped_env, NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} ${await bundle_options}`.trim() };
  // Node.js parses these certificates at every start, for 0.2 s.
  delete env.NODE_EXTRA_CA_CERTS;
  return { env, shipped_env };
}
