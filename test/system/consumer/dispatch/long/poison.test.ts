/**
 * An item that kills the consumer's process becomes a dead letter, and no other item does. To find this poison item,
 * the consumer isolates the suspects (items that were in flight in several crashes): it runs them one at a time.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import test from 'ava';
import { until } from '../../../../support/waiting.js';
import { realStores } from '../../real_stores.js';

const APP = fileURLToPath(new URL('../../programs/crashing_app.js', import.meta.url));
const STARTS_MAX = 10;

test.serial('under a supervisor, an item that kills the process becomes the only dead letter', async (t) => {
  const { identity, letters, enqueue } = await realStores(t, { queues: 3 });
  const healthy = Array.from({ length: 20 }, (_, n) => `healthy${n}`);
  await enqueue(...healthy.slice(0, 10), 'poison', ...healthy.slice(10));
  let output = '';
  const isOver = async (): Promise<boolean> =>
    healthy.every((text) => output.includes(`end ${text}\n`)) && (await letters.list(1)).length > 0;
  for (let starts = 0; starts < STARTS_MAX && !(await isOver()); starts += 1) {
    const app = spawn(process.execPath, [APP, JSON.stringify(identity)], { stdio: ['ignore', 'pipe', 'ignore'] });
    t.teardown(() => void app.kill('SIGKILL'));
    app.stdout.on('data', (data) => {
      output += data;
    });
    const closed = once(app, 'close');
    await until('the application has died or finished', async () => app.signalCode !== null || (await isOver()), 100);
    app.kill('SIGTERM');
    await closed;
  }
  t.true(await isOver());
  const [letter, ...others] = await letters.list(1);
  t.deepEqual(others, []);
  t.is(Buffer.from((await letters.show(1, letter?.letter_id ?? 0n))?.item.buffer ?? []).toString(), 'poison');
  t.regex(letter?.reason ?? '', /the consumer process died in 4 deliveries/);
  t.is(letter?.attempts, 4);
  t.deepEqual(output.match(/(?<=begin poison )\d+/g), ['1', '2', '3', '4']);
});
