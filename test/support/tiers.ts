/** Splits the tests between `npm test` and `npm run test:full`, which adds the long ones. */
import test from 'ava';

/** True under `npm run test:full`. Tests use it to choose how many seeds, kills or cases they run. */
export const IS_FULL: boolean = process.env['PHXQUEUE_TEST_FULL'] === '1';

/** Declares a serial test that runs only under `npm run test:full`. */
export const fullTest = IS_FULL ? test.serial : test.serial.skip;
