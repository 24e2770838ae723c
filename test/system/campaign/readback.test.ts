/** The rule by which the campaign excuses a missing result. */
import test from 'ava';
import { PhxQueueError } from '../../../src/ts/client.js';
import { OMITTED, Readback } from './readback.js';

/** The nodes report a full disk only after the read has failed. */
function readbackAfter(had_full_disk: boolean, has_run: boolean): Readback {
  let has_report = false;
  const untilDisksReported = async (): Promise<void> => {
    has_report = had_full_disk;
  };
  const deliveries = {
    of: () => new Map(has_run ? [['token', ['id']]] : []),
    resultOf: () => (has_run ? 'recorded' : undefined),
  };
  return new Readback({
    deliveries,
    watchDisks: () => () => has_report,
    untilDisksReported,
    onExcused: () => undefined,
  });
}

for (const code of ['message_not_found', 'result_omitted'] as const) {
  const queue = { name: 'jobs', result: () => Promise.reject(new PhxQueueError(code, 'gone')) };

  test(`after a full disk, the handler's record replaces a result that fails with ${code}`, async (t) => {
    t.is(await readbackAfter(true, true).result(queue, 'id'), 'recorded');
  });

  test(`${code} is a violation without a full disk`, async (t) => {
    await t.throwsAsync(readbackAfter(false, true).result(queue, 'id'), { code });
  });

  test(`${code} is a violation if no handler has finished the message`, async (t) => {
    await t.throwsAsync(readbackAfter(true, false).result(queue, 'id'), { message: /no handler has finished/ });
  });
}

test('after a full disk has dropped a replaced message, the wait continues with its replacement', async (t) => {
  const result = async (id: unknown): Promise<string> => {
    if (id === 'replaced') throw new PhxQueueError('message_not_found', 'gone');
    return 'stored';
  };
  t.is(await readbackAfter(true, false).result({ name: 'jobs', result }, 'replaced', 'last'), 'stored');
});

test("a child's result may be missing only after a full disk, and only if the child has run", async (t) => {
  const relay = (readback: Readback) => () => readback.assertRelayed(OMITTED, 'jobs', 'token');
  await t.notThrowsAsync(relay(readbackAfter(true, true)));
  await t.throwsAsync(relay(readbackAfter(false, true)), { message: /no disk has been full/ });
  await t.throwsAsync(relay(readbackAfter(true, false)), { message: /no handler has received/ });
});
