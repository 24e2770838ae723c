/** A client can start while a minority is down. The missing node is the first one that the clients know. */
// This file needs an idle machine, because it uses the default timeouts.
import test from 'ava';
import { deployFiles, deployServe, testWith } from '../deployment.js';
import { nodeSender, openQueue, producerSender, pythonSender, sendAll } from '../senders.js';
import { assertHandledOnce, startConsumer, startWorker, workersWait } from '../workers.js';

const JOBS = { concurrency: 2, job_ms: 100 };

testWith('python')('Node.js and Python clients start, create a queue, send and work while a node hangs', async (t) => {
  const deployment = await deployServe(t);
  deployment.node(0).freeze();
  t.false(await deployment.node(0).isReady(), 'the node is silent');

  const [queue, python] = await Promise.all([openQueue(t, deployment.urls), pythonSender(t, deployment.urls)]);
  const workers = [startWorker(t, 'node', deployment, JOBS), startWorker(t, 'python', deployment, JOBS)];
  await workersWait(queue, workers.length);
  const sends = await Promise.all([sendAll(t, nodeSender(queue), 20, 'node'), sendAll(t, python, 20, 'python')]);
  await assertHandledOnce(t, workers, sends.flat());
  t.true(
    workers.every(({ jobs }) => jobs.length > 0),
    'both workers get messages',
  );
});

test.serial('a Producer and a Consumer start just after a replica has crashed', async (t) => {
  const deployment = await deployFiles(t);
  const earlier = await sendAll(t, await producerSender(t, deployment), 20, 'earlier');
  await deployment.node(0).kill();

  const consumer = startConsumer(t, deployment, JOBS);
  const later = await sendAll(t, await producerSender(t, deployment), 20, 'later');
  await assertHandledOnce(t, [consumer], [...earlier, ...later]);
  t.false(await deployment.node(0).isReady(), 'the replica has stayed down');
});
