// Runs the client commands against a real store and gateway.
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { withPreloads } from '../../../harness/server_process.js';
import { shareGateway } from '../../gateway/fixture.js';
import { problem, proxy } from '../../sdk/client/fake_server.js';
import { gate, open } from '../../sdk/client/fixture.js';
import { fullTest } from '../../support/tiers.js';
import { assertEventually } from '../../support/waiting.js';
import { failNextMessage, PHXQUEUE, Run, type RunOptions, scratchFolder } from './fixture.js';

const api = shareGateway();
const MIB = 1024 * 1024;

/** Starts a command whose arguments have no spaces. */
function start(line: string, { env, ...options }: RunOptions = {}): Run {
  return new Run(PHXQUEUE, line.split(' '), { env: { PHXQUEUE_URL: api.url, ...env }, ...options });
}

const cli = (line: string, options?: RunOptions): Promise<Run> => start(line, options).succeeded();
const counts = async (queue: string) => (await api.call('GET', `/v1/queues/${queue}/groups/default`)).body;

async function queueWith(bodies: readonly string[], settings: object = {}): Promise<string> {
  const queue = await api.newQueue(settings);
  await api.call('POST', `/v1/queues/${queue}/messages`, { messages: bodies.map((body) => ({ body, key: 'k' })) });
  return queue;
}

/** Returns the environment in which the program takes its pipes for a terminal. */
function terminal(t: ExecutionContext): NodeJS.ProcessEnv {
  const path = join(scratchFolder(t), 'terminal.cjs');
  writeFileSync(path, 'for (const name of ["stdin", "stdout", "stderr"]) process[name].isTTY = true;');
  return withPreloads(`--require "${path}"`);
}

test.serial('group update keeps the other overrides, and tells `queue` from `none`', async (t) => {
  const queue = await api.newQueue({ rate_per_s: 50, max_attempts: 7 });
  await api.call('PUT', `/v1/queues/${queue}/groups/default`, { max_attempts: 9, lease_ms: 5_000 });
  const [group] = (await cli(`group update ${queue} default --rate none --max-attempts queue --json`)).json;
  t.like(group, { rate_per_s: null, max_attempts: 7, lease_ms: 5_000 });
});

test.serial('a stopped receive cancels its request, or else repeats it, and releases what it had leased', async (t) => {
  const queue = await queueWith(['job']);
  const leased = gate();
  const server = await proxy(t, api.url, async ({ body }, forward) => {
    // Release 0.4.0 answers so.
    if (body?.cancel) return problem(400, 'invalid_argument');
    const reply = await forward();
    if (!(body?.wait_ms > 0)) return reply;
    leased.open();
    return 'hang';
  });
  const run = start(`receive ${queue} --follow --url ${server.url}`);
  await leased.opened;
  run.child.kill('SIGTERM');
  await run.ended();
  const searches = server.seen.filter(({ body }) => body?.wait_ms === 0).map(({ body }) => body.cancel);
  t.deepEqual(searches, [true, undefined]);
  t.like(await counts(queue), { ready: 1, in_flight: 0 });
});

test.serial('receive --follow outlasts an outage of an hour, during a receive and during an ack', async (t) => {
  const queue = await api.newQueue();
  const skip = `let hours = 0; const now = performance.now.bind(performance);
    performance.now = () => now() + hours * 3600000; process.on('SIGUSR2', () => console.log('hour', ++hours));`;
  const waits: number[] = [];
  let hours = 0;
  const server = await proxy(t, api.url, async ({ path, body }, forward) => {
    if (path.endsWith('/receive')) waits.push(body.wait_ms);
    if (hours === 0 ? waits.length < 2 : hours > 1 || !path.endsWith('/ack')) return forward();
    hours += 1;
    run.child.kill('SIGUSR2');
    await run.prints(`hour ${hours}`);
    if (hours === 1) await api.call('POST', `/v1/queues/${queue}/messages`, { messages: [{ body: 'job' }] });
    return 'reset';
  });
  const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(skip)}` };
  const run = start(`receive ${queue} --follow --max 1 --url ${server.url}`, { env });
  await run.succeeded();
  t.deepEqual(waits, [1, 20_000, 20_000]);
  t.regex(run.stderr, /server does not answer.*server answers again/s);
  t.like(await counts(queue), { acknowledged: 1 });
});

test.serial('receive releases the messages behind a blocked write when it is stopped', async (t) => {
  const queue = await queueWith(['x'.repeat(MIB), 'behind']);
  const run = start(`receive ${queue} --max 2`);
  await once(run.child.stdout, 'data');
  run.child.stdout.pause();
  run.child.kill('SIGTERM');
  await assertEventually(t, async () => (await counts(queue)).in_flight, 1);
  run.child.stdout.resume();
  await run.ended();
});

test.serial('receive does not print a message that is cancelled behind a slow write', async (t) => {
  const queue = (await open(t, api.url)).queue(await queueWith([]));
  const sent = await queue.sendBatch(['x'.repeat(MIB - 2), 'cancelled', 'last'].map((body) => ({ body })));
  const run = start(`receive ${queue.name} --max 3`);
  await once(run.child.stdout, 'data');
  run.child.stdout.pause();
  await Promise.all([queue.cancel(sent[1]?.id ?? ''), sleep(200)]);
  run.child.stdout.resume();
  t.is((await run.succeeded()).stdout.replace(/x+/, 'x'), '"x"\n"last"\n');
});

test.serial('every setting reaches the queue, and `none` turns a limit off', async (t) => {
  const target = await api.newQueue();
  const flags = `--partitions 2 --no-groups --lease 2m --max-attempts 3 --backoff-min 2s --backoff-max 1h --rate 0.5 \
--delay 1s --dedup-window 1m --history 2d --retention 7d --max-bytes 1GiB --dead-letter-queue ${target} --tag a=b=c`;
  const [created] = (await cli(`queue create settings ${flags} --json`)).json;
  t.like(created, {
    ...{ partitions: 2, lease_ms: 120_000, max_attempts: 3, backoff_min_ms: 2_000, backoff_max_ms: 3_600_000 },
    ...{ rate_per_s: 0.5, delay_ms: 1_000, dedup_window_ms: 60_000, history_ms: 172_800_000 },
    ...{ retention_ms: 604_800_000, max_bytes: 2 ** 30, dead_letter_queue: target, tags: { a: 'b=c' } },
  });
  t.deepEqual(created.groups, []);
  t.true((await cli('dead-letters list settings')).stderr.includes(`phxqueue peek ${target}`));
  await cli('queue update settings --rate none --dead-letter-queue none --no-tags');
  const { stdout } = await cli('queue show settings');
  for (const line of [/^rate +none$/m, /^dead-letter-queue +none$/m, /^lease +2m$/m, /^max-bytes +1 GiB$/m]) {
    t.regex(stdout, line);
  }
  t.notRegex(stdout, /^tag/m);
});

test.serial('a missing queue is a failure that names the command to create it', async (t) => {
  const { status, stderr } = await start('send missing hello').ended();
  t.is(status, 1);
  t.regex(stderr, /"missing".*\n.*phxqueue queue create/);
});

fullTest('a body of 1 MiB comes back byte for byte, and a larger one is refused', async (t) => {
  const queue = await api.newQueue();
  const input = randomBytes(MIB);
  t.is((await start(`send ${queue}`, { input: Buffer.alloc(MIB + 1) }).ended()).status, 1);
  await cli(`send ${queue}`, { input });
  t.true((await cli(`receive ${queue} --raw --max 2`)).bytes.equals(input));
});

test.serial('send passes on key, headers, delay and deduplication id', async (t) => {
  const queue = await api.newQueue();
  const line = `send ${queue} 9007199254740993 --key k --header a=1 --header b=2 --delay 1h --dedup-id d --json`;
  const [{ id }] = (await cli(line)).json;
  t.deepEqual((await cli(line)).json, [{ id, duplicate: true }]);
  const [{ messages }] = (await cli(`peek ${queue} --state delayed --json`)).json;
  t.like(messages, [{ id, body: '9007199254740993', key: 'k', headers: { a: '1', b: '2' } }]);
});

fullTest('lines keep their order over several requests, and peek pages through them without leasing', async (t) => {
  const queue = await api.newQueue();
  const lines = Array.from({ length: 1_200 }, (_, index) => `line ${index}`);
  t.is((await cli(`send ${queue} --lines --key k`, { input: lines.join('\n') })).stdout, 'Sent 1200 messages.\n');
  const [first] = (await cli(`peek ${queue} --limit 1100 --json`)).json;
  const [second] = (await cli(`peek ${queue} --limit 1100 --after ${first.next} --json`)).json;
  t.deepEqual(
    [...first.messages, ...second.messages].map(({ body }) => body),
    lines,
  );
  t.is((await cli(`receive ${queue} --max 2000`)).stdout, `${lines.join('\n')}\n`);
  t.like(await counts(queue), { acknowledged: 1_200, received: 1_200 });
});

test.serial('receive --follow prints each line as send --lines reads it, and stops cleanly on SIGTERM', async (t) => {
  const queue = await api.newQueue();
  const [receiver, sender] = [start(`receive ${queue} --follow`), start(`send ${queue} --lines`, { input: null })];
  t.teardown(() => void [receiver, sender].map(({ child }) => child.kill('SIGKILL')));
  for (const line of ['one\n', 'two\n']) {
    sender.child.stdin.write(line);
    await receiver.prints(line);
  }
  sender.child.stdin.end();
  receiver.child.kill('SIGTERM');
  await Promise.all([sender.succeeded(), receiver.succeeded()]);
  t.like(await counts(queue), { acknowledged: 2, in_flight: 0, ready: 0 });
});

test.serial(
  'when its reader goes away, receive acknowledges what it wrote and returns the rest without an attempt',
  async (t) => {
    // The second body is larger than the buffers of a pipe, so its write is still pending when the reader leaves.
    const queue = await queueWith(['first', 'x'.repeat(MIB), 'last']);
    const receiver = start(`receive ${queue} --follow`);
    receiver.child.stdout.once('data', () => receiver.child.stdout.destroy());
    t.is((await receiver.ended()).status, 1);
    t.regex(receiver.stderr, /2 messages went back to the queue/);
    t.like(await counts(queue), { acknowledged: 1, in_flight: 0, ready: 2 });
    t.like((await cli(`receive ${queue} --max 9 --json`)).json, [{ attempt: 1 }, { body: 'last', attempt: 1 }]);
  },
);

test.serial('--no-ack leaves the message leased, and prints a receipt that acknowledges it', async (t) => {
  const queue = await queueWith(['a', 'b']);
  const [{ receipt }] = (await cli(`receive ${queue} --no-ack --json`)).json;
  t.like(await counts(queue), { in_flight: 1, ready: 1, acknowledged: 0 });
  t.like(await cli(`receive ${queue} --wait 10ms`), { stdout: '' }, 'the key is blocked');
  t.deepEqual((await api.call('POST', `/v1/queues/${queue}/ack`, { receipts: [receipt] })).body.results, [
    { ok: true },
  ]);
});

test.serial('a terminal never gets the control characters of a message', async (t) => {
  const queue = await api.newQueue();
  const escape_code = '\u001b[2J';
  const message = { body: escape_code, key: escape_code, headers: { [escape_code]: escape_code } };
  const [{ id }] = (await api.call('POST', `/v1/queues/${queue}/messages`, { messages: [message] })).body.results;
  for (const line of [`peek ${queue}`, `peek ${queue} --id ${id}`, `receive ${queue} --raw`]) {
    const { stdout } = await cli(line, { env: terminal(t) });
    t.true(stdout.includes('\\u001b[2J') && !stdout.includes('\u001b'), stdout);
  }
});

fullTest('on a terminal, a queue is deleted only after a yes', async (t) => {
  const queue = await api.newQueue();
  t.is((await start(`queue delete ${queue}`, { env: terminal(t), input: '\n' }).ended()).status, 1);
  t.is((await api.call('GET', `/v1/queues/${queue}`)).status, 200);
  await cli(`queue delete ${queue}`, { env: terminal(t), input: 'y\n' });
  t.is((await api.call('GET', `/v1/queues/${queue}`)).status, 404);
});

fullTest('waiting sends are counted, listed and dropped', async (t) => {
  const [queue, target] = [await queueWith(['a']), await queueWith(['x'.repeat(100)])];
  await api.call('PATCH', `/v1/queues/${target}`, { max_bytes: 50 });
  const [{ receipt }] = (await api.call('POST', `/v1/queues/${queue}/receive`, {})).body.messages;
  const send = ['first', 'second', 'third'].map((body) => ({ queue: target, body }));
  await api.call('POST', `/v1/queues/${queue}/ack`, { acks: [{ receipt, send }] });
  t.regex((await cli(`queue show ${queue}`)).stdout, /waiting sends +3/);
  const listed = (await cli(`waiting-sends list ${queue}`)).stdout;
  const [, id] = new RegExp(`(send-\\S+) +${target} .*second`).exec(listed) ?? [];
  t.is((await cli(`waiting-sends drop ${queue} ${id}`)).stdout, 'Dropped 1 waiting send.\n');
  t.deepEqual((await cli(`waiting-sends drop ${queue} --all --target ${target} --yes --json`)).json, [{ count: 2 }]);
});

fullTest('dead letters are shown, redriven and dropped by id', async (t) => {
  const queue = await queueWith(['a', 'b']);
  for (let count = 0; count < 2; count += 1) await failNextMessage(api.url, queue, 'default');
  const [a, b] = (await cli(`dead-letters list ${queue} --json`)).json[0].messages;
  const shown = /default: dead, .*card declined\n +outcome +dead lettered\n +attempt 1 .*card declined\n\na\n$/;
  t.regex((await cli(`dead-letters show ${queue} ${a.id}`)).stdout, shown);
  t.deepEqual((await cli(`dead-letters redrive ${queue} ${a.id} --json`)).json, [{ count: 1 }]);
  t.is((await start(`dead-letters drop ${queue} ${a.id}`).ended()).status, 1);
  t.is((await cli(`dead-letters drop ${queue} ${b.id}`)).stdout, 'Dropped 1 dead letter.\n');
  t.like(await counts(queue), { ready: 1, dead: 0 });
});

fullTest('an operator signals a workflow, and sees its steps, its children and their parent', async (t) => {
  const client = await open(t, api.url);
  const run = (line: string): Promise<Run> => start(line).ended();
  const purchases = await client.createQueue('purchases', { leaseMs: 3_600_000 });
  const parcels = await client.createQueue('parcels', { leaseMs: 3_600_000 });
  const { id } = await purchases.send('order', { dedupId: 'order-17', dedupMode: 'pending' });
  purchases.work(async ({ step }) => {
    await step.run('two\nlines', () => 'x'.repeat(100));
    await step.waitFor('approved');
    await step.spawn('parcels', parcels, [{ body: 1 }]);
    await step.join('soon', { timeoutMs: 1 });
    await step.join('shipped');
  });
  t.regex((await run(`message signal purchases ${id} approved yes`)).stderr, /the value must be JSON/);
  t.regex((await run(`message signal purchases ${id} approved 1 --dedup-id order-17`)).stderr, /give either the id/);
  t.is((await run('message signal purchases --dedup-id order-17 approved {"by":"me"}')).stdout, 'Sent the signal.\n');
  t.is((await run(`message signal purchases ${id} approved --json`)).stdout, '{"duplicate":true,"late":false}\n');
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
