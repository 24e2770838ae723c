// `npm run docs:site`: builds the manual into a static site with VitePress, and fails on a dead link.
import { copyFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { fail, output } from './pack/packing.mjs';
import { deadAnchors } from './site/anchors.mjs';
import { sidebarOf } from './site/navigation.mjs';
import { copyPages } from './site/pages.mjs';
import { tool } from './tools.mjs';

const USAGE = 'usage: npm run docs:site -- [--serve] [--base /PATH/] [--source FOLDER]';
const OPTIONS = {
  serve: { type: 'boolean' },
  base: { type: 'string', default: '/' },
  source: { type: 'string', default: fileURLToPath(new URL('..', import.meta.url)) },
};

function readFlags() {
  try {
    return parseArgs({ options: OPTIONS }).values;
  } catch (error) {
    return fail(`${error.message}\n${USAGE}`);
  }
}

const { serve, base, source } = readFlags();
if (!/^\/(?:.+\/)?$/.test(base)) fail(`--base must begin and end with a slash\n${USAGE}`);
const packages = tool('site') ?? fail('the site needs npm on the PATH');
// The pages import Vue, so they must lie beside the generator's packages.
const draft = join(packages, 'pages');
const out = resolve(source, 'target', 'site');

rmSync(draft, { recursive: true, force: true });
mkdirSync(join(draft, '.vitepress'), { recursive: true });
const { pages, dead_links } = copyPages(source, draft);
failOn(dead_links);
copyFileSync(new URL('./site/config.mjs', import.meta.url), join(draft, '.vitepress', 'config.mjs'));
writeFileSync(join(draft, '.vitepress', 'site.json'), JSON.stringify({ base, out, sidebar: sidebarOf(pages) }));
run('vitepress', 'build', draft);
failOn(deadAnchors(out, base));
console.log(`The site is in ${out}.`);
// Unlike that of VitePress, this preview listens on the loopback address alone.
if (serve) run('vite', 'preview', draft, '--outDir', out, '--base', base);

function run(name, ...args) {
  output(process.execPath, [join(packages, 'node_modules', name, 'bin', `${name}.js`), ...args], { stdio: 'inherit' });
}

function failOn(links) {
  if (links.length > 0) fail(links.map((link) => `dead link in ${link}`).join('\n'));
}
