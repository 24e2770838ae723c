// `npm run shop`: installs, builds and runs examples/shop.
import { fileURLToPath } from 'node:url';
import { build } from './build.mjs';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
await build({ installs: true });
await (await import('../dist/demo/shop.js')).main();
