// `npm run docs [-- --check]`: generates the reference pages and the clients' generated files from the built code.
// `--check` only reports the outdated ones.
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
const is_check = process.argv.includes('--check');

// Each module in scripts/docs exports a `render` function that returns the texts of its pages by their paths.
const pages = {};
for (const name of readdirSync('scripts/docs').filter((file) => file.endsWith('.mjs'))) {
  Object.assign(pages, await (await import(`./docs/${name}`)).render());
}
for (const [path, text] of Object.entries(pages)) {
  if (existsSync(path) && readFileSync(path, 'utf8') === text) {
    console.log(`${path} is up to date`);
  } else if (is_check) {
    console.error(`${path} is outdated; run: npm run docs`);
    process.exitCode = 1;
  } else {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
    console.log(`wrote ${path}`);
  }
}
