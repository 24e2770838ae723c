// `npm run demo [-- --keep]`: installs, builds and runs the demonstration.
import { fileURLToPath } from 'node:url';
import { build } from './build.mjs';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
await build({ installs: true });
const { main } = await import('../dist/demo/demo.js');
await main(process.argv.slice(2));
