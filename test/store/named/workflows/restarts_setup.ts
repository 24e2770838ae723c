/** What restarts.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { SIGNAL_IDS_KEPT } from '../../../../src/ts/protocol/queues/limits.js';
import { startWorkflows } from './fixture.js';

/** The wait for the next signal of a conversation. */
export const TURN = { name: 'turn', for: 'any_signal', signals: ['said'] } as const;

/** Runs a conversation, and compares the sizes of its state at two turns. */
export async function assertSteadyState(t: ExecutionContext, first: number, last: number) {
  const { send, next, say, signal, stateBytes } = await startWorkflows(t);
  const id = await send();
  let bytes = 0;
  for (let turn = 1; turn <= last; turn += 1) {
    // The ids take more state until there are 1,000.
    await (first < SIGNAL_IDS_KEPT ? signal(id, 'said') : say(id, 'said', turn));
    const chat = await next();
    await chat.suspend(TURN);
    await chat.step('answer');
    await chat.continueAsNew({ value: '1' });
    if (turn === first) bytes = stateBytes();
  }
  t.is(stateBytes(), bytes);
}
