// Builds the package without its tests, unless it is up to date. `npm start` runs this script, and npm runs it as
// `prepare`: after `npm ci` in a clone, before `npm pack`, and when it installs from a git URL.
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { checkNode } from './build/install.mjs';
import { build, isBuilt } from './build.mjs';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
checkNode();
const npm_has_installed = existsSync('node_modules') && ['ci', 'install'].includes(process.env.npm_command);
if (isBuilt()) {
  // A deployment may have removed the development packages after the build.
} else if (npm_has_installed && !existsSync('node_modules/typescript')) {
  console.error('PhxQueue was not built, because the development packages were omitted; run: npm run build');
} else {
  await build({ tests: false, installs: !npm_has_installed });
}
