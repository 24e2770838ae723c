/**
 * True under `npm run soak`. A test uses it to choose its number of seeds, rounds or messages. It never decides whether
 * a test runs: the test's folder does that.
 */
export const IS_SOAK: boolean = process.env['PHXQUEUE_TEST_SOAK'] === '1';
