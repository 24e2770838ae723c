/** How the previous release's tests are changed before they run. Empty both tables after each release. */
import type { Moves, Patch } from './rewrite.js';

/**
 * The outdated expectations. A patch may correct a result only if the release's result was wrong: a changed policy is
 * no corrected result. Any failure that no such patch explains is a bug in the current build.
 */
export const PATCHES: readonly Patch[] = [];

/**
 * The private modules that have moved, for example:
 *
 *   'src/ts/common/timers.ts': 'src/ts/time/timers.ts',
 *   'clients/python/src/phxqueue/_http.py': 'clients/python/src/phxqueue/_net/http.py',
 */
export const MOVES: Moves = {};
