// Builds the native log engine with @napi-rs/cli, which also generates the addon's type declarations. `npm pack` and
// `npm run build:addon` run this script. With `--check`, it only fails if the committed declarations are out of date.
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { fail, output } from '../pack/packing.mjs';
import { install } from './install.mjs';
import { installAddon, missingToolchain, sourceStamp } from './native.mjs';

const root = fileURLToPath(new URL('../..', import.meta.url));
const CLI = join(root, 'node_modules', '@napi-rs', 'cli');
const OUTPUT = join(root, 'target', 'napi');
/** The declarations are committed, so that a machine without Rust can check types. */
const DECLARATIONS = join(root, 'src', 'ts', 'common', 'addon', 'generated', 'addon.ts');
/** The signature of `openLog` in Rust refers to `NativeCommitted` by name. */
const HEADER = `// Generated from crates/ by @napi-rs/cli. Do not edit; run: npm run build:addon
import type { NativeCommitted } from '../loader.js';

`;

/** Compiles the addon to index.node in `folder`, and returns its declarations. Ends the process if the build fails. */
export function napiBuild(folder, { napi_flags = [], cargo_flags = [], env = {} } = {}) {
  const crate = ['--manifest-path', join('crates', 'wal', 'Cargo.toml'), '--package', 'phxqueue-wal'];
  const files = ['--output-dir', folder, '--no-js', '--dts', 'index.d.ts', '--dts-header', HEADER];
  const args = ['build', '--release', ...crate, ...files, ...napi_flags, '--', '--locked', ...cargo_flags];
  // Standard output belongs to `npm pack`, which prints the name of the tarball there.
  const stdio = ['ignore', process.stderr, process.stderr];
  output(process.execPath, [join(CLI, 'dist', 'cli.js'), ...args], { stdio, env: { ...process.env, ...env } });
  return readFileSync(join(folder, 'index.d.ts'), 'utf8');
}

/** Writes the licences of the crates in the addon, of Rust's standard library and of `more` files into `folder`. */
export function writeLicenses(folder, more = []) {
  const tree = output('cargo', ['tree', '--locked', '--edges=normal,no-proc-macro', '--prefix=none']);
  const linked = tree.split('\n').map((line) => line.split(' ', 2).join(' '));
  const { packages } = JSON.parse(output('cargo', ['metadata', '--locked', '--format-version=1']));
  const crates = packages.filter(({ name, version, source }) => source && linked.includes(`${name} v${version}`));
  const notices = crates.map(({ name, version, license, manifest_path }) => {
    // The napi crates lack the licence file of their repository, which is also that of @napi-rs/cli.
    const source = /^napi\b/.test(name) ? CLI : dirname(manifest_path);
    const files = readdirSync(source).filter((file) => /^(?:LICEN[CS]E|COPYING|COPYRIGHT)/i.test(file));
    if (files.length === 0) fail(`the crate ${name} has no licence file`);
    return [`== ${name} ${version} (${license})`, ...files.map((file) => readFileSync(join(source, file), 'utf8'))];
  });
  const others = more.map(([name, file]) => [`== ${name}`, readFileSync(file, 'utf8')]);
  writeFileSync(join(folder, 'licenses.txt'), [...notices, ...others].flat().join('\n\n'));
  const sysroot = output('rustc', ['--print', 'sysroot']).trim();
  try {
    copyFileSync(join(sysroot, 'share/doc/rust/COPYRIGHT-library.html'), join(folder, 'licenses-rust.html'));
  } catch {
    console.error("The tarball lacks the licence of Rust's standard library, because this toolchain has no copy.");
  }
}

function main() {
  const checks = process.argv.includes('--check');
  const reason = missingToolchain();
  if (reason !== null) {
    if (checks) fail(`cannot check the addon's declarations: ${reason}`);
    console.error(`native log engine not built: ${reason}`);
  } else if (checks) {
    if (napiBuild(OUTPUT) !== readFileSync(DECLARATIONS, 'utf8'))
      fail(`${DECLARATIONS} is out of date; run: npm run build:addon`);
  } else {
    install(root, { extra: ['@napi-rs/cli'], tests: false });
    const stamp = sourceStamp();
    const declarations = napiBuild(OUTPUT);
    mkdirSync(dirname(DECLARATIONS), { recursive: true });
    writeFileSync(DECLARATIONS, declarations);
    installAddon(join(OUTPUT, 'index.node'), stamp);
    writeLicenses(join(root, 'native'));
  }
}

if (process.argv[1] === fileURLToPath(import.meta.url)) main();
