/** Lays the tests of a release over the current build. */
import { cpSync, existsSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build } from 'esbuild';
import { CURRENT } from '../deployment.js';
import { extractRelease, type Version } from '../release_build.js';
import { MOVES, PATCHES } from './changes.js';
import { rewrite } from './rewrite.js';

/** What an upgrade replaces. The guides and examples remain those of the release, because they are its programs. */
const PRODUCT = ['package.json', 'bin', 'src', 'dist/src', 'native', 'proto', 'clients/python/src'];
const PROGRAMS = ['test', 'harness', 'examples', 'demo', 'bench', 'clients/python/tests'];
const GO_MODULE = 'clients/go';
const GO_TEST = /_test\.go$/;

/** Lists the matching files below some folders of `root`, by their paths in `root`. */
export function filesIn(root: string, folders: readonly string[], pattern: RegExp): string[] {
  const list = (folder: string) => readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' });
  const paths = folders.flatMap((folder) => list(folder).map((path) => join(folder, path)));
  return paths.filter((path) => pattern.test(path)).sort();
}

/** Replaces the sources of the Go client in `root` with the current ones, and keeps the tests that lie among them. */
export function replaceGoClient(root: string): void {
  for (const path of filesIn(root, [GO_MODULE], /\.go$/)) {
    if (!GO_TEST.test(path)) rmSync(join(root, path));
  }
  cpSync(join(CURRENT, GO_MODULE), join(root, GO_MODULE), { recursive: true, filter: (path) => !GO_TEST.test(path) });
}

/**
 * Fills an empty folder with a checkout of the release in which the product and the test runner are the current ones.
 * Resolves to the environment with which its programs start from bundles.
 */
export async function createOverlay(version: Version, root: string): Promise<NodeJS.ProcessEnv> {
  await extractRelease(version, root);
  const released_modules = filesIn(root, ['src/ts'], /\.ts$/);
  for (const path of [...PRODUCT, 'scripts/test']) {
    rmSync(join(root, path), { recursive: true, force: true });
    // Node.js resolves links, so a linked module would not be where the tests expect it.
    cpSync(join(CURRENT, path), join(root, path), { recursive: true });
  }
  replaceGoClient(root);
  for (const path of ['node_modules', '.venv']) symlinkSync(join(CURRENT, path), join(root, path));
  // The compiler leaves the output of a moved module behind, and the tests would pass with that old code.
  for (const path of released_modules) {
    if (!existsSync(join(root, path))) rmSync(join(root, 'dist', path.replace(/ts$/, 'js')), { force: true });
  }
  const programs = [...filesIn(root, PROGRAMS, /\.(?:ts|[cm]?js|py)$/), ...filesIn(root, [GO_MODULE], GO_TEST)];
  rewrite(root, programs, PATCHES, MOVES);
  // The types are not checked, because the tests also use private ones.
  await build({
    absWorkingDir: root,
    entryPoints: filesIn(root, PROGRAMS, /(?<!\.d)\.ts$/),
    outbase: '.',
    outdir: 'dist',
    target: 'node20',
    logLevel: 'silent',
  });
  const { buildBundles } = await import(pathToFileURL(join(root, 'scripts/test/bundles.mjs')).href);
  return { NODE_OPTIONS: await buildBundles() };
}
