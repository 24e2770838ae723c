/** What a status, a listing and the metrics say about the step at which a workflow is. */
import test from 'ava';
import { Registry } from 'prom-client';
import { ReplicaMetrics } from '../../../../src/ts/replica/metrics.js';
import { observeNamedQueues } from '../../../../src/ts/store/host/metrics/metrics.js';
import type { ListOptions } from '../../../../src/ts/store_client/queues/inspecting/message_pages.js';
import { like } from '../../../support/like.js';
import { HOUR_MS, startWorkflows } from './fixture.js';

type Flows = Awaited<ReturnType<typeof startWorkflows>>;

async function list({ client, run }: Flows, options: ListOptions, queue = 'orders') {
  return (await run(client.admin.listMessages(queue, options))).messages;
}

function pass({ clock, run }: Flows, duration_ms: number): Promise<unknown> {
  return run(new Promise((resolve) => clock.after(duration_ms, () => resolve(null))));
}

/** Makes a new message a dead letter whose handler has ended with the error of a step. */
async function failIn(flows: Flows, name: string): Promise<void> {
  const order = await flows.begin();
  await flows.run(flows.client.workflows.fail('orders', { receipt: order.receipt, name, after: 'end' }));
  await order.nack({ dead: true });
}

async function metric({ store }: Flows, name: string): Promise<number> {
  const metrics = new ReplicaMetrics(new Registry(), 'store');
  observeNamedQueues(metrics, store.queues);
  const line = new RegExp(`^phxqueue_group_${name}\\{queue="orders".* (\\S+)$`, 'm');
  return Number(line.exec(await metrics.registry.metrics())?.[1]);
}

test('a listing names the step of each wait, and selects by it page by page', async (t) => {
  const flows = await startWorkflows(t, { partitions: 2 });
  const awaiting: string[] = [];
  for (const [at, name] of ['approved', 'paid', 'approved', 'approved'].entries()) {
    const order = await flows.begin({ key: String(at) });
    await order.wait(name, 'signal');
    if (name === 'approved') awaiting.push(order.id);
  }
  await flows.send({ delay_ms: HOUR_MS });
  const names = (await list(flows, { state: 'delayed' })).map(({ details }) => details?.journal?.waiting_step);
  t.deepEqual(names.sort(), ['approved', 'approved', 'approved', 'paid', undefined]);

  const first = await flows.run(flows.client.admin.listMessages('orders', { waiting_step: 'approved', limit: 2 }));
  const rest = await list(flows, { waiting_step: 'approved', after: first.next });
  t.deepEqual([...first.messages, ...rest].map(({ id }) => id).sort(), awaiting.sort());
});

for (const action of ['purge', 'abort'] as const) {
  test(`${action} by a waiting step takes only the workflows that wait there`, async (t) => {
    const flows = await startWorkflows(t);
    for (const [at, name] of ['approved', 'paid', 'approved'].entries())
      await (await flows.begin({ key: String(at) })).wait(name, 'signal');
    await flows.send({ delay_ms: HOUR_MS });
    t.is(await flows.run(flows.client.admin.endMatching('orders', { action, waiting_step: 'approved' })), 2);
    const names = (await list(flows, { state: 'delayed' })).map(({ details }) => details?.journal?.waiting_step);
    t.deepEqual(names.sort(), ['paid', undefined]);
  });
}

test('the filter finds a step whose backoff is pending beside a wait', async (t) => {
  const flows = await startWorkflows(t);
  const { receipt } = await flows.begin();
  const { workflows } = flows.client;
  const failure = { name: 'hotel', value: '{}', attempt: 1, delay_ms: HOUR_MS };
  await flows.run(workflows.fail('orders', { receipt, after: 'retry', ...failure }));
  await flows.run(workflows.suspend('orders', { receipt, name: 'paid', for: 'signal', pending: [{ name: 'hotel' }] }));
  t.is((await list(flows, { waiting_step: 'hotel' })).length, 1);
});

test('the filter is refused with another state', async (t) => {
  const flows = await startWorkflows(t);
  await t.throwsAsync(list(flows, { waiting_step: 'paid', state: 'dead' }), { message: /state must be delayed/ });
});

test('the lists of dead letters and of finished messages name the failed step', async (t) => {
  const flows = await startWorkflows(t);
  await failIn(flows, 'hotel');
  for (const state of ['dead', 'settled'] as const)
    t.is((await list(flows, { state }))[0]?.details?.journal?.failed_step, 'hotel', state);
});

test('the copy in a dead-letter queue names the failed step of its own message', async (t) => {
  const flows = await startWorkflows(t);
  await failIn(flows, 'flight');
  await (await flows.begin()).nack({ dead: true });
  await failIn(flows, 'hotel');
  await flows.run(flows.client.catalog.updateQueue('orders', { dead_letter_queue: 'parts' }));
  await pass(flows, 2_000);
  t.deepEqual(
    (await list(flows, {}, 'parts')).map(({ origin }) => origin?.failed_step),
    ['flight', '', 'hotel'],
  );
});

test('a running step is named until it is recorded, and a report of an ended lease is ignored', async (t) => {
  const flows = await startWorkflows(t);
  const report = (receipt: string, name: string) =>
    flows.run(
      flows.client.workflows.reportRunning('orders', [
        { receipt, name },
        { receipt: 'nonsense', name },
      ]),
    );
  const order = await flows.begin();
  await flows.run(flows.client.leases.extend('orders', [order.receipt], { progress: 'half' }));
  await report(order.receipt, 'hotel');
  like(t, await flows.details(order.id), { running_step: 'hotel', progress: 'half' });
  t.is((await list(flows, { state: 'in_flight' }))[0]?.details?.running_step, 'hotel');
  await order.record('hotel');
  t.is((await flows.details(order.id))?.running_step, '');

  await order.nack();
  await flows.next();
  await report(order.receipt, 'car');
  t.is((await flows.details(order.id))?.running_step, '');
});

test('a status names the signals of a wait for any signal, which do not become its value', async (t) => {
  const flows = await startWorkflows(t);
  const wait = { name: 'answer', for: 'any_signal', signals: ['yes', 'no'], timeout_ms: 100 } as const;
  const { id, receipt } = await flows.begin();
  await flows.run(flows.client.workflows.suspend('orders', { receipt, ...wait }));
  t.deepEqual((await flows.details(id))?.journal?.awaited_signals, ['yes', 'no']);
  await flows.run(flows.client.workflows.suspend('orders', { receipt: (await flows.next()).receipt, ...wait }));
  like(t, (await flows.details(id))?.journal, { steps: [{ newer_value: '' }], awaited_signals: { length: 0 } });
});

test('a status since a time has only the later steps and no carried value, but counts all steps', async (t) => {
  const flows = await startWorkflows(t);
  const { id, receipt } = await flows.begin();
  await flows.run(flows.client.workflows.continueAsNew('orders', { receipt, value: '"large"' }));
  const order = await flows.next();
  for (const name of ['first', 'second']) {
    await pass(flows, 10);
    await flows.run(flows.client.workflows.record('orders', { receipt: order.receipt, name, generation: 1 }));
  }
  const steps_since_ms = (await flows.details(id))?.journal?.steps[0]?.at_ms;
  const { groups } = await flows.run(flows.client.status.find('orders', id, { steps_since_ms }));
  like(t, groups[0]?.details?.journal, {
    steps: { length: 1, 0: { name: 'second' } },
    step_count: 2,
    start: { generation: 1, newer_value: '' },
  });
});

test('a reschedule for one generation spares the wait of the same name in the next', async (t) => {
  const flows = await startWorkflows(t);
  const { workflows, status } = flows.client;
  const { id, receipt } = await flows.begin();
  await flows.run(workflows.continueAsNew('orders', { receipt }));
  const wait = { name: 'month', for: 'time', timeout_ms: HOUR_MS, generation: 1 } as const;
  await flows.run(workflows.suspend('orders', { receipt: (await flows.next()).receipt, ...wait }));
  const end = (generation: number) =>
    flows.run(status.reschedule('orders', id, { delay_ms: 0, waiting_step: 'month', generation }));
  t.is(await end(0), 0);
  t.is(await end(1), 1);
});

test('a sleep counts as a waiting workflow, and in neither histogram', async (t) => {
  const flows = await startWorkflows(t);
  await (await flows.begin()).wait('nap', 'time', 20_000);
  t.is(await metric(flows, 'waiting_workflows'), 1);
  const order = await flows.next();
  await order.wait('nap', 'time', 20_000);
  await order.ack();
  t.is(await metric(flows, 'waiting_workflows'), 0);
  t.is(await metric(flows, 'waiting_seconds_count'), 1);
  t.is(await metric(flows, 'running_seconds_count'), 1);
  t.true((await metric(flows, 'running_seconds_sum')) < 20);
});
