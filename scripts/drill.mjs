// `npm run drill`: runs seeds of test/system/drill on the last build. Its programs start from bundles, as in the tests.
import { ROOT } from './test/parts.mjs';
import { environmentsOf } from './test/setup.mjs';

process.chdir(ROOT);
process.env = (await environmentsOf('system')).env;
await import('../dist/test/system/drill/run.js');
