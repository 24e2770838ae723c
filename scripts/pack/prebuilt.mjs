// `npm run pack:prebuilt [-- --platform NAME ...]`: writes a tarball of phxqueue with an addon for each Linux platform.
// @napi-rs/cli links the addons with Zig, which can target an older C library than this machine's.
import { copyFileSync, existsSync, mkdirSync, rmSync } from 'node:fs';
import { homedir } from 'node:os';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { install } from '../build/install.mjs';
import { napiBuild, writeLicenses } from '../build/napi.mjs';
import { addonFile, missingToolchain } from '../build/native.mjs';
import { isOnPath, tool } from '../tools.mjs';
import { draftFolder, fail, output, pack, packFlags } from './packing.mjs';

const root = fileURLToPath(new URL('../..', import.meta.url));
const OUTPUT = join(root, 'target', 'prebuilt');
/** The Rust target of each platform. The suffix is the oldest glibc, which is also the oldest that Node.js 20 runs on. */
const TARGETS = {
  'linux-x64': 'x86_64-unknown-linux-gnu.2.28',
  'linux-x64-musl': 'x86_64-unknown-linux-musl',
  'linux-arm64': 'aarch64-unknown-linux-gnu.2.28',
};

const tripleOf = (platform) => TARGETS[platform].replace(/\..*/, '');
const hasComponent = (name) => existsSync(join(output('rustc', ['--print', 'sysroot']).trim(), 'lib', 'rustlib', name));

/** Puts a Rust that can build for the platforms on the PATH, and Zig. It prefers those that are already there. */
function prepareToolchain(platforms) {
  const use = (name, folders, remedy) => {
    const folder = tool(name) ?? fail(`cannot build the addons: ${remedy}`);
    process.env.PATH = [...folders.map((each) => join(folder, each)), process.env.PATH].join(delimiter);
  };
  const triples = platforms.map(tripleOf);
  if (missingToolchain() !== null || !(triples.every(hasComponent) || hasComponent('src'))) {
    use('rust', ['bin'], `install micromamba, or Rust 1.88 or newer with: rustup target add ${triples.join(' ')}`);
  }
  if (!['zig', 'cargo-zigbuild'].every(isOnPath))
    use('zig', ['bin', 'ziglang'], 'install pip, or Zig and cargo-zigbuild');
}

/** Returns the licence files of the code that Zig links into an addon. */
function zigLicenses() {
  const [, lib = ''] = /lib_dir"?[ :=]+"([^"]+)"/.exec(output('zig', ['env'])) ?? [];
  const files = { "Zig's compiler runtime": '../LICENSE', libunwind: 'libunwind/LICENSE.TXT' };
  return Object.entries(files).flatMap(([name, file]) =>
    existsSync(join(lib, file)) ? [[name, join(lib, file)]] : [],
  );
}

const {
  platform: platforms = Object.keys(TARGETS),
  destination,
  repository,
} = packFlags({
  repository: { type: 'string' },
  platform: { type: 'string', multiple: true },
});
for (const platform of platforms) {
  if (!Object.hasOwn(TARGETS, platform)) fail(`--platform must be one of ${Object.keys(TARGETS).join(', ')}`);
}

install(root, { extra: ['@napi-rs/cli'], tests: false });
prepareToolchain(platforms);
// The addons go into a copy of the package, so that the checkout keeps the one that it has built for itself.
const draft = draftFolder();
output('tar', ['-xzf', pack(root, draft), '-C', draft]);
const native = join(draft, 'package', 'native');
rmSync(native, { recursive: true, force: true });
mkdirSync(native);

/** The platforms whose standard library is not installed, so that cargo must compile it. */
const from_source = platforms.filter((platform) => !hasComponent(tripleOf(platform)));
for (const platform of platforms) {
  console.error(`Building the addon for ${platform} ...`);
  const folder = join(OUTPUT, platform);
  napiBuild(folder, {
    napi_flags: ['--cross-compile', '--target', TARGETS[platform], '--target-dir', join(OUTPUT, 'cargo')],
    cargo_flags: from_source.includes(platform) ? ['-Zbuild-std=std,panic_abort'] : [],
    env: {
      // Debug information would be most of the tarball. The names of functions stay, for backtraces.
      CARGO_PROFILE_RELEASE_DEBUG: '0',
      CARGO_PROFILE_RELEASE_STRIP: 'debuginfo',
      // Panic messages name source files, and should not name the folders of the machine that packed them.
      RUSTFLAGS: `--remap-path-prefix=${homedir()}=~ --remap-path-prefix=${root}=`,
      // A stable Rust allows -Z only with this. All platforms get it, because a change recompiles the shared macros.
      ...(from_source.length > 0 && { RUSTC_BOOTSTRAP: '1' }),
    },
  });
  copyFileSync(join(folder, 'index.node'), join(native, addonFile(platform)));
}
writeLicenses(native, zigLicenses());
console.log(pack(join(draft, 'package'), destination, repository));
