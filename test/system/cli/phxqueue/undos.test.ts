// Shows, aborts and removes workflows with undos with the command line, the SDK and SQS, against a real store and gateway.
import test from 'ava';
import { SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import { sqsClient } from '../../../gateway/sqs/fixture.js';
import { chargedOrder } from '../../../gateway/undo_orders.js';
import { open } from '../../../sdk/client/fixture.js';
import { like } from '../../../support/like.js';
import { api, cli, counts, start } from './commands_setup.js';

async function newOrders() {
  const name = await api.newQueue({ lease_ms: 3_600_000 });
  const post = async (path: string, body: object) => {
    const reply = await api.call('POST', `/v1/queues/${name}/${path}`, body);
    if (reply.status >= 300) throw new Error(`${path} has failed: ${JSON.stringify(reply.body)}`);
    return reply.body;
  };
  return { name, charge: () => chargedOrder(post) };
}

test.serial('the commands say what they have left out, and --force removes it', async (t) => {
  const { name, charge } = await newOrders();
  const [, cancelled, dead] = [await charge(), await charge(), await charge()];
  await dead.fail();
  const [purge, drop, replay, cancel] = await Promise.all([
    start(`group purge ${name} default --yes`).ended(),
    start(`dead-letters drop ${name} --all --json --yes`).ended(),
    cli(`group replay ${name} default --since 1h --yes`),
    start(`message cancel ${name} ${cancelled.id} --yes`).ended(),
  ]);
  t.deepEqual([purge.status, drop.status], [1, 1]);
  t.regex(purge.stderr, /Left out 2 workflows with undos pending/);
  t.deepEqual(JSON.parse(drop.stdout), { count: 0, left_out: 1 });
  t.regex(replay.stderr, /Left out 3 workflows with undos that have not succeeded/);
  t.regex(cancel.stderr, /has undos pending/);
  like(t, await counts(name), { in_flight: 2, dead: 1 });
  await Promise.all([
    cli(`message cancel ${name} ${cancelled.id} --force --yes`),
    cli(`dead-letters drop ${name} ${dead.id} --force --yes`),
  ]);
  t.regex((await cli(`group purge ${name} default --force --yes`)).stdout, /Discarded 1 message/);
  like(t, await counts(name), { in_flight: 0, dead: 0 });
});

test.serial('the commands say what an abort undoes, what has been undone, and when it is too late', async (t) => {
  const { name, charge } = await newOrders();
  const [order, shipped] = [await charge(), await charge()];
  await shipped.ship();
  const [before, too_late] = await Promise.all([
    cli(`message show ${name} ${order.id}`),
    start(`message abort ${name} ${shipped.id}`).ended(),
  ]);
  t.regex(before.stdout, /version +3\n +abort undoes +charge\n.*charge \(can be undone\): ran/s);
  like(t, too_late, { status: 1, stdout: 'default: too late\n' });
  t.regex(too_late.stderr, /has begun a final step/);
  t.is((await cli(`message abort ${name} ${order.id}`)).stdout, 'default: the workflow first undoes charge\n');
  await order.undo();
  await order.step({ name: 'phxqueue:undo:charge' });
  const { stdout } = await cli(`message show ${name} ${order.id}`);
  t.regex(stdout, /undone +charge\n.*charge \(undone\): ran.*\n +undo +\S+ charge: ran/s);
  await shipped.postpone();
  await cli(`message abort ${name} ${shipped.id} --force --yes`);
  t.regex((await cli(`message show ${name} ${shipped.id}`)).stdout, /not undone +charge\n.*charge \(undo skipped\)/s);
});

test.serial('the SDK reports what it has left out to onLeftOut or in an error, and force removes it', async (t) => {
  const { name, charge } = await newOrders();
  const logged: unknown[] = [];
  const logger = { ...SILENT_LOGGER, warn: (fields: unknown) => logged.push(fields) };
  const queue = (await open(t, api.url, { logger })).queue(name);
  const group = queue.group('default');
  const [, cancelled, dead] = [await charge(), await charge(), await charge()];
  await dead.fail();
  await queue.send('plain');
  t.is(await group.purge(undefined, { dryRun: true }), 1);
  like(t, await t.throwsAsync(group.purge()), { code: 'undos_pending', count: 1 });
  like(t, await t.throwsAsync(queue.dropDeadLetters({ all: true })), { code: 'undos_pending', count: 0 });
  const reported: number[] = [];
  const onLeftOut = (count: number) => reported.push(count);
  t.is(await group.purge(undefined, { onLeftOut }), 0);
  t.is(await queue.dropDeadLetters({ all: true }, { onLeftOut }), 0);
  t.is(await group.replay(0, { onLeftOut }), 1);
  t.deepEqual(reported, [2, 1, 3]);
  t.deepEqual(logged, []);
  await t.throwsAsync(queue.cancel(cancelled.id), { code: 'undos_pending' });
  await t.throwsAsync(queue.dropDeadLetters({ ids: [dead.id] }), { code: 'undos_pending' });
  await queue.cancel(cancelled.id, { force: true });
  t.is(await queue.dropDeadLetters({ ids: [dead.id] }, { force: true }), 1);
  t.is(await group.purge(undefined, { force: true }), 2);
});

test.serial('abortAll rejects if it is too late for a workflow, unless it has onLeftOut', async (t) => {
  const { name, charge } = await newOrders();
  const queue = (await open(t, api.url)).queue(name);
  await (await charge()).ship();
  await queue.send('plain');
  t.is(await queue.abortAll({ all: true }, { dryRun: true }), 1);
  like(t, await t.throwsAsync(queue.abortAll({ all: true })), { code: 'abort_too_late', count: 1 });
  const reported: number[] = [];
  t.is(await queue.abortAll({ all: true }, { onLeftOut: (count) => reported.push(count) }), 0);
  t.deepEqual(reported, [1]);
});

test.serial('the SDK shows the undos in a status, and that an abort is too late', async (t) => {
  const { name, charge } = await newOrders();
  const queue = (await open(t, api.url)).queue(name);
  const [order, shipped] = [await charge(), await charge()];
  await shipped.ship();
  like(t, await queue.abort(shipped.id), { abortApplied: false, tooLate: true, groups: [{ abortTooLate: true }] });
  const pending = { undosPending: 1, pendingUndos: ['charge'], version: 3 };
  like(t, await queue.abort(order.id), { tooLate: undefined, groups: [pending] });
  await order.undo();
  await order.step({ name: 'phxqueue:undo:charge' });
  like(t, (await queue.get(order.id)).groups, [{ undoing: true, undone: 1, undoneSteps: ['charge'] }]);
});

test.serial('a purge over SQS discards the other messages, and fails because it has left a workflow', async (t) => {
  const { name, charge } = await newOrders();
  await charge();
  const sqs = sqsClient(api.url);
  const QueueUrl = `${api.url}/000000000000/${name}`;
  await sqs.sendMessage({ QueueUrl, MessageBody: 'plain' });
  await t.throwsAsync(sqs.purgeQueue({ QueueUrl }), { name: 'UnsupportedOperation', message: /undos pending \(1\)/ });
  like(t, await counts(name), { ready: 0, in_flight: 1 });
});
