/** A workflow that continues as new thousands of times does not grow. */
import test from 'ava';
import { SIGNAL_IDS_KEPT } from '../../../../../src/ts/protocol/queues/limits.js';
import { assertSteadyState } from '../restarts_setup.js';

test.serial(`turn 10000 of a conversation has no more state than turn ${SIGNAL_IDS_KEPT}`, (t) =>
  assertSteadyState(t, SIGNAL_IDS_KEPT, 10_000),
);
