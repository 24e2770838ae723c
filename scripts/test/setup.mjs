// Prepares a checkout for its tests.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { build } from '../build.mjs';
import { ROOT } from './parts.mjs';

/** Installs the packages of both languages, and builds the project. */
export async function installAndBuild() {
  // pip runs beside npm and the build. If it fails, a later `installPython` tries again and reports the reason.
  const pip = once(spawn(process.execPath, [join(ROOT, 'scripts', 'python.mjs')], { stdio: 'ignore' }), 'exit');
  // The compiler leaves the output of renamed and deleted tests behind.
  rmSync(join(ROOT, 'dist', 'test'), { recursive: true, force: true });
  // The build installs the packages, so that cargo runs beside npm.
  await build({ installs: true });
  await pip;
}

/** The environment of a part's tests. Those of `long` and `soak` use the log and the programs as they are shipped. */
export async function environmentOf(part) {
  const env = { ...process.env, PHXQUEUE_TEST_SOAK: part === 'soak' ? '1' : '0' };
  // Many container images set this variable. Each Python process would then compile its packages again.
  delete env.PYTHONDONTWRITEBYTECODE;
  if (part === 'long' || part === 'soak') return { ...env, PHXQUEUE_TEST_REAL_LOG: '1' };
  // Node.js parses these certificates at every start, for 0.2 s. The long tests need them for the package registries.
  delete env.NODE_EXTRA_CA_CERTS;
  const { buildBundles } = await import('./bundles.mjs');
  return { ...env, NODE_OPTIONS: `${env.NODE_OPTIONS ?? ''} ${await buildBundles()}`.trim() };
}
