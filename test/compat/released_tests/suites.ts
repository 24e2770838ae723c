/** The previous release's suites. Update this file after each release. */
import type { Version } from '../release_build.js';
import { filesIn } from './overlay.js';

/** The release whose tests run. */
export const PREVIOUS: Version = '0.7.0';

/** The parts that the release's CI ran, one after the other. */
export const PARTS = ['quick', 'system'] as const;

type Part = (typeof PARTS)[number];

/** For each of its parts: the folder of some tests in the release, and how many must pass instead of being skipped. */
export type Suite = { readonly [part in Part]?: { readonly folder: string; readonly passed_min: number } };

/** The tests of the TypeScript SDK. Six more run with nginx and the native engine. */
export const SDK: Suite = {
  quick: { folder: 'test/sdk', passed_min: 1037 },
  system: { folder: 'test/system/sdk', passed_min: 87 },
};

/** The tests of `phxqueue/postgres`. Four more run with PgBouncer. */
export const INBOX: Suite = {
  quick: { folder: 'test/postgres', passed_min: 33 },
  system: { folder: 'test/system/postgres', passed_min: 171 },
};

/** The tests of the Python client and its Django app. 26 more need a newer Python or Django, or more loopback addresses. */
export const PYTHON_CLIENT: Suite = {
  quick: { folder: 'clients/python/tests', passed_min: 1030 },
  system: { folder: 'clients/python/tests/system', passed_min: 340 },
};

/** The tests and examples of the Go client, with their subtests. Both of its packages start a node. */
export const GO_CLIENT: Suite = {
  system: { folder: 'clients/go', passed_min: 66 },
};

/** The tests of the command `phxqueue`. */
export const CLI: Suite = {
  quick: { folder: 'test/cli/phxqueue', passed_min: 7 },
  system: { folder: 'test/system/cli/phxqueue', passed_min: 99 },
};

/** This file only checks which private modules import which. */
const LAYOUT_TEST = 'clients/python/tests/test_layers.py';

/** Lists the test files below a folder of `root`, without its subfolders that belong to another part. */
export function testsIn(root: string, folder: string): string[] {
  return filesIn(root, [folder], /\.test\.ts$|\btest_\w+\.py$|_test\.go$/).filter(
    (file) => file !== LAYOUT_TEST && !/\/(?:system|long|soak)\//.test(file.slice(folder.length)),
  );
}
