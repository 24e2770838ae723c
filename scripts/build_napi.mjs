// Builds the native log engine with @napi-rs/cli, which also generates the addon's type declarations. `npm pack` and
// `npm run build:addon` run this script. With `--check`, it only fails if the committed declarations are out of date.
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { installAddon, missingToolchain, sourceStamp } from './build_native.mjs';
import { install } from './install.mjs';

const root = fileURLToPath(new URL('..', import.meta.url));
const OUTPUT = join(root, 'target', 'napi');
/** The declarations are committed, so that a machine without Rust can check types. */
const DECLARATIONS = join(root, 'src', 'ts', 'wal', 'generated', 'addon.ts');
/** The signature of `openLog` in Rust refers to `NativeCommitted` by name. */
const HEADER = `// Generated from crates/wal by @napi-rs/cli. Do not edit; run: npm run build:addon
import type { NativeCommitted } from '../native_binding.js';

`;

/** Compiles the addon into OUTPUT and returns its declarations. Exits with a message if the build fails. */
function compile() {
  const cli = join('node_modules', '@napi-rs', 'cli', 'dist', 'cli.js');
  const crate = ['--manifest-path', join('crates', 'wal', 'Cargo.toml'), '--package', 'phxqueue-wal'];
  const output = ['--output-dir', OUTPUT, '--no-js', '--dts', 'index.d.ts', '--dts-header', HEADER];
  // Standard output belongs to `npm pack`, which prints the name of the tarball there.
  const { status } = spawnSync(process.execPath, [cli, 'build', '--release', ...crate, ...output, '--', '--locked'], {
    cwd: root,
    stdio: ['ignore', process.stderr, process.stderr],
  });
  if (status !== 0) fail('napi build failed; see above');
  return readFileSync(join(OUTPUT, 'index.d.ts'), 'utf8');
}

function fail(message) {
  console.error(message);
  process.exit(1);
}

const checks = process.argv.includes('--check');
const reason = missingToolchain();
if (reason !== null) {
  if (checks) fail(`cannot check the addon's declarations: ${reason}`);
  console.error(`native log engine not built: ${reason}`);
} else if (checks) {
  if (compile() !== readFileSync(DECLARATIONS, 'utf8'))
    fail(`${DECLARATIONS} is out of date; run: npm run build:addon`);
} else {
  install(root, { extra: ['@napi-rs/cli'], tests: false });
  const stamp = sourceStamp();
  const declarations = compile();
  mkdirSync(dirname(DECLARATIONS), { recursive: true });
  writeFileSync(DECLARATIONS, declarations);
  installAddon(join(OUTPUT, 'index.node'), stamp);
}
