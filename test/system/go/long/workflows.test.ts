/** A Node.js workflow uses the Go handlers of ../service/workflows.go, and Go starts and signals a workflow. */
import { goTest, PATIENT } from '../fixture.js';

goTest('a workflow gets the result or the failure of each Go child', async (t, { queue, other, start }) => {
  // The result of a child must be stored even so.
  await queue.update({ keepResults: false, maxAttempts: 2 });
  await start('pgx', 'child');
  other.work(({ body, step }) =>
    step.invoke('child', queue, body).catch(({ name, code, message }) => `${name} ${code} ${message}`),
  );
  const invoke = async (body: string) => other.result((await other.send(body)).id, PATIENT);
  t.deepEqual(await invoke('größe <1>'), { echo: 'größe <1>', attempt: 1 });
  t.deepEqual(await invoke('fail once'), { echo: 'fail once', attempt: 2 });
  t.regex(String(await invoke('refuse')), /^ChildFailedError dead.*declined in attempt 1/s);
  t.regex(String(await invoke('panic')), /^ChildFailedError dead.*broken in attempt 2/s);
});

goTest("the abort of a workflow ends the context of its Go child's handler", async (t, { queue, other, start }) => {
  const child = await start('pgx', 'child');
  other.work(({ body, step }) => step.invoke('child', queue, body));
  const { id } = await other.send('wait');
  await child.prints('waiting');
  await other.abort(id);
  await child.prints('aborted');
  await t.throwsAsync(other.result(id, PATIENT), { code: 'message_failed' });
});

goTest('Go starts a workflow, signals it, and reads its result', async (t, { queue, other, start }) => {
  other.work(async ({ body, step }) => ({ body, approval: await step.waitFor('approval') }));
  await start('pgx', 'signal');
  const { id } = await queue.send('order');
  t.deepEqual(await queue.result(id, PATIENT), { body: 'order', approval: { by: 'Zoë' } });
});
