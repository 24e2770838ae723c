import test from 'ava';
import { Consumer } from '../../src/ts/consumer/consumer.js';
import { CONSUMER_PORT, deploy } from '../support/deployment.js';

// This test needs its own file, because it counts all timers of the process.
test('a stopped consumer leaves no timer that would keep its process alive', async (t) => {
  const { store, global_config_path } = await deploy(t);
  const timers = (): number => process.getActiveResourcesInfo().filter((name) => name === 'Timeout').length;
  const before = timers();
  const consumer = new Consumer({
    global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handlers: {},
    log: () => undefined,
  });
  consumer.start();
  await store.until(() => store.gets.length === 1, 'the first Get has arrived');
  await consumer.stop();
  t.is(timers(), before);
});
