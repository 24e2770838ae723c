/** The seed of all generated test cases. Tests import fast-check from here, so that every property uses this seed. */
import { randomInt } from 'node:crypto';
import { basename } from 'node:path';
import test from 'ava';
import fc from 'fast-check';
import { IS_SOAK } from './tiers.js';

const chosen = process.env['PHXQUEUE_TEST_SEED'];
if (chosen !== undefined && !/^\d{1,9}$/.test(chosen))
  throw new Error(`PHXQUEUE_TEST_SEED must be a whole number of at most 9 digits, not "${chosen}"`);

/** Random for each test file of the soak, and otherwise fixed. `PHXQUEUE_TEST_SEED` overrides both. */
export const SEED: number = Number(chosen ?? (IS_SOAK ? randomInt(10 ** 9) : 1));

if (IS_SOAK) console.error(`${basename(test.meta.file)} uses PHXQUEUE_TEST_SEED=${SEED}`);
fc.configureGlobal({ seed: SEED });

export { fc };
