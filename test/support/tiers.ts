/**
 * True under `npm run soak`. A search uses it to choose how many seeds or cases it tries. It never decides whether a test
 * runs: the test's folder does that.
 */
export const IS_SOAK: boolean = process.env['PHXQUEUE_TEST_SOAK'] === '1';
