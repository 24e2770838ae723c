/** A change of a queue that arrives while the queue is being created. */
import { mock } from 'node:test';
import test from 'ava';
import { CatalogMaster } from '../../../../src/ts/store/cluster/catalog/master/catalog_master.js';
import { CatalogWriter } from '../../../../src/ts/store/cluster/catalog/master/writer.js';
import { QueueConnection } from '../../../../src/ts/store_client/queues/connection/connection.js';
import { nodeInProcess } from '../../../support/node.js';
import { gate, newName, open } from '../fixture.js';

const url = await nodeInProcess();

test('a creation that an update overtakes succeeds only once clients can see the queue', async (t) => {
  const [client, name] = [await open(t, url), newName()];
  const [first_began, second_began, first_ended] = [gate(), gate(), gate()];
  t.teardown(() => mock.restoreAll());

  // The first installation waits for the second to begin, and the second for the first to end.
  const { callPartition } = QueueConnection.prototype;
  let installs = 0;
  mock.method(QueueConnection.prototype, 'callPartition', async function (this: unknown, ...args: unknown[]) {
    if (args[0] === 'InstallPartition') {
      installs += 1;
      (installs === 1 ? first_began : second_began).open();
      await (installs === 1 ? second_began : first_ended).opened;
    }
    return Reflect.apply(callPartition, this, args);
  });
  const { decide } = CatalogWriter.prototype;
  mock.method(CatalogWriter.prototype, 'decide', function (this: unknown, ...args: unknown[]) {
    const ends_first = installs === 2;
    return Reflect.apply(decide, this, args).finally(() => ends_first && setImmediate(first_ended.open));
  });
  const { change } = CatalogMaster.prototype;
  const visible: boolean[] = [];
  mock.method(CatalogMaster.prototype, 'change', async function (this: CatalogMaster, ...args: unknown[]) {
    const outcome = await Reflect.apply(change, this, args);
    visible.push(this.directory().show(name) !== undefined);
    return outcome;
  });

  const creating = client.createQueue(name);
  await first_began.opened;
  await Promise.all([creating, client.queue(name).update({ maxAttempts: 2 })]);
  t.deepEqual(visible, [true, true]);
});
