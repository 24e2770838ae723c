// Runs the client commands against a real store and gateway.
import { randomBytes } from 'node:crypto';
import test from 'ava';
import { open } from '../../../../sdk/client/fixture.js';
import { like } from '../../../../support/like.js';
import type { Run } from '../../../../support/processes.js';
import { assertEventually } from '../../../../support/waiting.js';
import { api, cli, counts, MIB, queueWith, start } from '../commands_setup.js';
import { failNextMessage } from '../fixture.js';

test.serial('a body of 1 MiB comes back byte for byte, and a larger one is refused', async (t) => {
  const queue = await api.newQueue();
  const input = randomBytes(MIB);
  t.is((await start(`send ${queue}`, { input: Buffer.alloc(MIB + 1) }).ended()).status, 1);
  await cli(`send ${queue}`, { input });
  t.true((await cli(`receive ${queue} --ack --raw --max 2`)).bytes.equals(input));
});

test.serial('lines keep their order over several requests, and peek pages through them without leasing', async (t) => {
  const queue = await api.newQueue();
  const lines = Array.from({ length: 1_200 }, (_, index) => `line ${index}`);
  t.is((await cli(`send ${queue} --lines --key k`, { input: lines.join('\n') })).stdout, 'Sent 1200 messages.\n');
  const [first] = (await cli(`peek ${queue} --limit 1100 --json`)).json;
  const [second] = (await cli(`peek ${queue} --limit 1100 --after ${first.next} --json`)).json;
  t.deepEqual(
    [...first.messages, ...second.messages].map(({ body }) => body),
    lines,
  );
  t.is((await cli(`receive ${queue} --ack --max 2000`)).stdout, `${lines.join('\n')}\n`);
  like(t, await counts(queue), { acknowledged: 1_200, received: 1_200 });
});

test.serial('waiting sends are counted, listed and dropped', async (t) => {
  const [queue, target] = [await queueWith(['a']), await queueWith(['x'.repeat(100)])];
  await api.call('PATCH', `/v1/queues/${target}`, { max_bytes: 50 });
  const [{ receipt }] = (await api.call('POST', `/v1/queues/${queue}/receive`, {})).body.messages;
  const send = ['first', 'second', 'third'].map((body) => ({ queue: target, body }));
  await api.call('POST', `/v1/queues/${queue}/ack`, { acks: [{ receipt, send }] });
  t.regex((await cli(`queue show ${queue}`)).stdout, /waiting sends +3/);
  const listed = (await cli(`waiting-sends list ${queue}`)).stdout;
  const [, id] = new RegExp(`(send-\\S+) +${target} .*second`).exec(listed) ?? [];
  t.is((await cli(`waiting-sends drop ${queue} ${id} --yes`)).stdout, 'Dropped 1 waiting send.\n');
  t.deepEqual((await cli(`waiting-sends drop ${queue} --all --target ${target} --yes --json`)).json, [{ count: 2 }]);
});

test.serial('dead letters are shown, redriven and dropped by id', async (t) => {
  // Both messages have one key, which the first dead letter would otherwise block.
  const queue = await queueWith(['a', 'b'], { strict_order: false });
  for (let count = 0; count < 2; count += 1) await failNextMessage(api.url, queue, 'default');
  const [a, b] = (await cli(`dead-letters list ${queue} --json`)).json[0].messages;
  const shown = /default: dead, .*card declined\n +outcome +dead lettered\n +attempt 1 .*card declined\n\na\n$/;
  t.regex((await cli(`dead-letters show ${queue} ${a.id}`)).stdout, shown);
  t.deepEqual((await cli(`dead-letters redrive ${queue} ${a.id} --json`)).json, [{ count: 1 }]);
  t.is((await start(`dead-letters drop ${queue} ${a.id} --yes`).ended()).status, 1);
  t.is((await cli(`dead-letters drop ${queue} ${b.id} --yes`)).stdout, 'Dropped 1 dead letter.\n');
  like(t, await counts(queue), { ready: 1, dead: 0 });
});

test.serial('an operator signals a workflow, and sees its steps, its children and their parent', async (t) => {
  const client = await open(t, api.url);
  const run = (line: string): Promise<Run> => start(line).ended();
  const purchases = await client.createQueue('purchases', { leaseMs: 3_600_000 });
  const parcels = await client.createQueue('parcels', { leaseMs: 3_600_000 });
  const { id } = await purchases.send('order', { dedupId: 'order-17', dedupMode: 'pending' });
  purchases.work(async ({ step }) => {
    await step.run('two\nlines', () => 'x'.repeat(100));
    await step.waitFor('approved');
    await step.spawn('parcels', parcels, [{ body: 1 }]);
    await step.joinSettled('soon', { timeoutMs: 1 });
    await step.join('shipped');
  });
  t.regex((await run(`message signal purchases ${id} approved yes`)).stderr, /the value must be JSON/);
  t.regex((await run(`message signal purchases ${id} approved 1 --dedup-id order-17`)).stderr, /give either the id/);
  t.is((await run('message signal purchases --dedup-id order-17 approved {"by":"me"}')).stdout, 'Sent the signal.\n');
  like(t, (await run(`message signal purchases ${id} approved {"by":"me"} --json`)).json, [{ duplicate: true }]);
  const conflict = await run(`message signal purchases ${id} approved {"by":"you"}`);
  t.is(conflict.status, 1);
  t.regex(conflict.stderr, /with another value/);
  await assertEventually(t, async () => (await purchases.get(id)).groups[0]?.waitingStep, 'shipped');
  await purchases.signal(id, 'rated');

  const { stdout } = await run(`message show purchases ${id}`);
  t.deepEqual(
    stdout.match(/^ {2}.*/gm)?.map((line) => line.trim().replace(/ {2,}(\d{4}-\S+ )?/, ' | ')),
    [
      'waits for | children, in step shipped',
      'children | 0 of 1 acknowledged, 0 failed, 1 unfinished',
      `step | two\\nlines: ran, "${'x'.repeat(59)}…`,
      'step | approved: received its signal, {"by":"me"}',
      'step | parcels: spawned 1 child',
      'step | soon: timed out with 0 of 1 acknowledged, 0 failed, 1 unfinished',
      'signal | rated: unread',
    ],
  );
  const [child] = await parcels.receive({ waitMs: 60_000 });
  t.true((await run(`message show parcels ${child?.id}`)).stdout.includes(`${id} in queue purchases, group default`));
});

test.serial('with --until-read, a signal succeeds only once the workflow has read it', async (t) => {
  const queue = await (await open(t, api.url)).createQueue('trips', { leaseMs: 3_600_000 });
  const { id } = await queue.send('trip');
  const line = `message signal trips ${id} paid --until-read`;
  const early = await start(`${line} --timeout 10ms`).ended();
  t.is(early.status, 1);
  t.regex(early.stderr, /no wait has read the signal/);
  queue.work(({ step }) => step.waitFor('paid'));
  t.deepEqual((await cli(`${line} --json`)).json, [{ duplicate: true, late: false, read: true }]);
});
