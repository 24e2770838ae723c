/** A workflow that continues as new thousands of times does not grow. */
import test from 'ava';
import { SIGNAL_IDS_KEPT } from '../../../../../src/ts/protocol/queues/limits.js';
import { IS_SOAK } from '../../../../support/tiers.js';
import { assertSteadyState } from '../restarts_setup.js';

/** Enough to replace each kept signal id. */
const TURNS = IS_SOAK ? 10_000 : 2_100;

test.serial(`turn ${TURNS} of a conversation has no more state than turn ${SIGNAL_IDS_KEPT}`, (t) =>
  assertSteadyState(t, SIGNAL_IDS_KEPT, TURNS),
);
