// A command does what it was asked, or says that it did not.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { shareGateway } from '../../gateway/fixture.js';
import { fullTest } from '../../support/tiers.js';
import { failNextMessage, PHXQUEUE, Run, type RunOptions, scratchFolder } from './fixture.js';

const api = shareGateway();

/** Runs a command whose arguments have no spaces. */
function cli(line: string, options: RunOptions = {}): Promise<Run> {
  return new Run(PHXQUEUE, line.split(' '), { env: { PHXQUEUE_URL: api.url }, ...options }).ended();
}

async function send(queue: string, message: object = {}): Promise<string> {
  const { body } = await api.call('POST', `/v1/queues/${queue}/messages`, { messages: [{ body: 'a', ...message }] });
  return body.results[0].id;
}

test.serial('a schedule takes its body from standard input', async (t) => {
  const queue = await api.newQueue();
  const { json } = await cli(`schedule create ${queue} nightly - --every 1h --json`, { input: Buffer.of(0xff, 1) });
  t.is(json[0].message.body_base64, '/wE=');
});

test.serial('a command warns of the flags that it ignores, but not of those that it collects', async (t) => {
  const queue = await api.newQueue();
  const id = await send(queue);
  const peeked = await cli(`peek ${queue} --id other --id ${id} --limit 5`);
  t.deepEqual(peeked.stderr.trim().split('\n'), [
    'warning: --id is given twice, so its earlier value is ignored',
    'warning: --limit is ignored, because --id shows one message',
  ]);
  const created = await cli(
    'queue create flags --group a --group b --tag x=1 --tag y=1 --tag x=2 --stores 9 --stores 1',
  );
  t.deepEqual(created.stderr.trim().split('\n'), [
    'warning: "x" is given twice, so its earlier value is ignored',
    'warning: --stores is given twice, so its earlier value is ignored',
  ]);
});

test.serial('a drop warns if some of its ids are no dead letters, and says how many it dropped', async (t) => {
  const queue = await api.newQueue();
  const ids = [await send(queue), await send(queue)];
  await failNextMessage(api.url, queue, 'default');
  const run = await cli(`dead-letters drop ${queue} ${ids.join(' ')}`);
  t.like(run, { status: 0, stdout: 'Dropped 1 dead letter.\n' });
  t.regex(run.stderr, /1 of the 2 ids selected no dead letter/);
});

test.serial('an abort warns if the message had already ended', async (t) => {
  const queue = await api.newQueue();
  const id = await send(queue);
  await failNextMessage(api.url, queue, 'default');
  const run = await cli(`message abort ${queue} ${id}`);
  t.is(run.status, 0);
  t.regex(run.stderr, /nothing was aborted/);
});

test.serial('a resumption covers what its list names, and reports what has been deleted', async (t) => {
  const queue = await api.newQueue({ groups: ['listed', 'other'] });
  const path = `/v1/queues/${queue}`;
  await api.call('PUT', `${path}/schedules/nightly`, { every_ms: 3_600_000, message: { body: 'a' } });
  for (const each of ['groups/listed', 'groups/other', 'schedules/nightly'])
    await api.call('POST', `${path}/${each}/pause`);
  const file = join(scratchFolder(t), 'paused.json');
  const named = (...names: string[]) => names.map((name) => ({ queue, name }));
  writeFileSync(file, JSON.stringify({ format: 1, pushes: named('listed'), schedules: named('gone', 'nightly') }));
  const run = await cli(`backup resume ${file} ${file}`);
  t.like(run, { status: 0, stdout: 'Resumed 1 pushing group and 1 schedule.\n' });
  t.regex(run.stderr, /"gone" of queue .* no longer exists/);
  t.like((await api.call('GET', path)).body.groups, [{ paused: false }, { paused: true }]);
  t.false((await api.call('GET', `${path}/schedules/nightly`)).body.paused);
});

fullTest('a reschedule says that it has moved a delay for all groups', async (t) => {
  const queue = await api.newQueue({ groups: ['a', 'b'] });
  const id = await send(queue, { delay_ms: 3_600_000 });
  t.regex((await cli(`message reschedule ${queue} ${id} --group a --now`)).stderr, /--group is ignored/);
});

fullTest('commands warn of the flags of their other modes', async (t) => {
  const file = join(scratchFolder(t), 'file');
  const warnings = {
    [`backup create ${file} --no-locks`]: /--no-locks is ignored/,
    [`backup create ${file} --config ${file} --url ${api.url}`]: /--url is ignored/,
    'cluster members add a:1 --timeout 1s': /--timeout is ignored/,
    'cluster stores add a:1 --timeout 1s': /--timeout is ignored/,
    [`queue list --ca-file ${file}`]: /--ca-file is ignored/,
  };
  for (const [line, warning] of Object.entries(warnings)) t.regex((await cli(line)).stderr, warning);
});
