/** What the reply to a nack says about an abort, at each feature level. */
import test from 'ava';
import { startMaster } from '../store/named/master/fixture.js';

for (const [level, expected] of [
  [4, []],
  [5, [1]],
] as const) {
  test(`at feature level ${level}, a nack and its repetition report ${expected.length} of 1 aborts`, async (t) => {
    const { client, run, send, receive } = await startMaster(t, {}, level);
    await send('failed', 'aborted');
    const messages = await receive();
    await run(client.status.abort('jobs', messages[1]?.id ?? '', {}, {}));
    const receipts = messages.map(({ receipt }) => receipt);
    for (const attempt of ['first', 'repeated']) {
      const aborted: number[] = [];
      const results = await run(client.leases.nack('jobs', receipts, { onEndedAborted: (at) => aborted.push(at) }));
      t.deepEqual({ results, aborted }, { results: [null, null], aborted: [...expected] }, attempt);
    }
  });
}

test('the reply to a nack does not use the field with which an extension reports a requested abort', async (t) => {
  const { client, run, send, receive } = await startMaster(t);
  await send('aborted');
  const [{ id = '', receipt = '' } = {}] = await receive();
  await run(client.status.abort('jobs', id, {}, {}));
  const calls: string[] = [];
  const options = { onAbortRequested: () => calls.push('requested'), onEndedAborted: () => calls.push('ended') };
  await run(client.leases.extend('jobs', [receipt], options));
  await run(client.leases.nack('jobs', [receipt], options));
  t.deepEqual(calls, ['requested', 'ended']);
});
