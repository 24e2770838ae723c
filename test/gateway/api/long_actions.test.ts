/** Actions that span several requests. With a duration of 0, each request takes one step in each partition. */
import test from 'ava';
import { STEP_MESSAGES_MAX } from '../../../src/ts/store/queue/limits.js';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { type ApiReply, shareGateway } from '../fixture.js';

const api = shareGateway();
const COUNT = 1_000;
const PARTS_MAX = 100;

async function newQueue(settings: object = {}) {
  const path = `/v1/queues/${await api.newQueue({ partitions: 1, ...settings })}`;
  const post = (route: string, json: object): Promise<ApiReply> => api.call('POST', `${path}/${route}`, json);
  const part = (route: string, json: object): Promise<ApiReply> =>
    api.call('POST', `${path}/${route}`, json, { headers: { 'phxqueue-part-ms': '0' } });
  const send = (count: number, fields: object = {}): Promise<ApiReply> =>
    post('messages', { messages: Array(count).fill({ body: 'job', headers: { 'phxqueue-kind': 'mail' }, ...fields }) });
  const kill = async (count: number, group = 'default'): Promise<void> => {
    for (let left = count; left > 0; ) {
      const leased: { receipt: string }[] = (await post('receive', { group, max: left, wait_ms: 30_000 })).body
        .messages;
      await post('nack', { receipts: leased.map(({ receipt }) => receipt), dead: true });
      left -= leased.length;
    }
  };
  /** Sends every further part twice, as after a lost reply. Resolves to the last reply. */
  const finish = async (route: string, json: object, first: ApiReply): Promise<ApiReply> => {
    let reply = first;
    for (let parts = 0; reply.body.next !== undefined && parts < PARTS_MAX; parts += 1) {
      const request = { ...json, after: reply.body.next };
      await part(route, request);
      reply = await part(route, request);
    }
    return reply;
  };
  const counts = async (group = 'default') => (await api.call('GET', `${path}/groups/${group}`)).body;
  return { path, post, part, send, kill, finish, counts };
}

for (const route of ['abort', 'groups/default/purge']) {
  test(`${route} counts each message once over its parts and partitions, and leaves the later ones`, async (t) => {
    const { part, send, finish, counts } = await newQueue({ partitions: 2 });
    for (let round = 0; round < 3; round += 1) await send(COUNT);
    const first = await part(route, { kind: 'mail' });
    t.true(first.body.count < 3 * COUNT);
    await send(7);
    like(t, (await finish(route, { kind: 'mail' }, first)).body, { count: 3 * COUNT, next: undefined });
    like(t, await counts(), { ready: 7 });
  });
}

test('the first part of a drop fixes its range in every group', async (t) => {
  const { part, send, kill, finish, counts } = await newQueue({ groups: ['one', 'two'] });
  const addLetters = async (count: number): Promise<void> => {
    await send(count);
    for (const group of ['one', 'two']) await kill(count, group);
  };
  await addLetters(COUNT);
  const first = await part('dead-letters/drop', { kind: 'mail' });
  t.is(typeof first.body.next, 'string');
  await addLetters(3);
  like(t, (await finish('dead-letters/drop', { kind: 'mail' }, first)).body, { count: 2 * COUNT });
  for (const group of ['one', 'two']) like(t, await counts(group), { dead: 3 });
});

test('a redrive does not take a message that has failed again meanwhile', async (t) => {
  const { part, send, kill, finish, counts } = await newQueue();
  await send(COUNT);
  await kill(COUNT);
  const first = await part('dead-letters/redrive', { kind: 'mail' });
  await kill(5);
  like(t, (await finish('dead-letters/redrive', { kind: 'mail' }, first)).body, { count: COUNT });
  like(t, await counts(), { ready: COUNT - 5, dead: 5 });
});

test('a redrive, a drop and a purge that need no search also continue in parts', async (t) => {
  const { part, send, kill, finish, counts } = await newQueue();
  const total = STEP_MESSAGES_MAX + COUNT;
  const fill = async (): Promise<void> => {
    for (let sent = 0; sent < total; sent += COUNT) await send(COUNT, { tenant: 'acme' });
  };
  const killAll = async (): Promise<void> => {
    for (let killed = 0; killed < total; killed += COUNT) await kill(COUNT);
  };
  const run = async (route: string, json: object): Promise<void> => {
    const first = await part(route, json);
    t.is(typeof first.body.next, 'string', route);
    like(t, (await finish(route, json, first)).body, { count: total, next: undefined });
  };
  await fill();
  await killAll();
  await run('dead-letters/redrive', { all: true });
  await killAll();
  await run('dead-letters/drop', { all: true });
  await fill();
  await run('groups/default/purge', { tenant: 'acme' });
  like(t, await counts(), { ready: 0, dead: 0 });
});

test('a redrive from a dead-letter queue continues in parts', async (t) => {
  const dead_letter_queue = await api.newQueue({ partitions: 1 });
  const { part, send, kill, finish, counts } = await newQueue({ dead_letter_queue });
  await send(COUNT);
  await kill(COUNT);
  const first = await part('dead-letters/redrive', { all: true });
  t.is(typeof first.body.next, 'string');
  like(t, (await finish('dead-letters/redrive', { all: true }, first)).body, { count: COUNT });
  await until('the messages are back', async () => (await counts()).ready === COUNT);
});

test('a dry run counts in parts, and a purge in parts is taken back as one', async (t) => {
  const { post, part, send, finish, counts } = await newQueue();
  await send(COUNT);
  for (const dry_run of [true, false]) {
    const json = { kind: 'mail', dry_run };
    const first = await part('groups/default/purge', json);
    t.true(first.body.count < COUNT);
    like(t, (await finish('groups/default/purge', json, first)).body, { count: COUNT, ready: dry_run ? COUNT : 0 });
  }
  like(t, (await post('groups/default/replay', { only_purged: true })).body, { count: COUNT });
  await until('the messages are back', async () => (await counts()).ready === COUNT);
});

test('an action does not continue in a group that was created again', async (t) => {
  const { path, part, send, counts } = await newQueue();
  await send(COUNT);
  const { next: after } = (await part('groups/default/purge', { kind: 'mail' })).body;
  await api.call('DELETE', `${path}/groups/default?force=true`);
  await api.call('PUT', `${path}/groups/default`, {});
  await send(3);
  const { ready } = await counts();
  const { body } = await part('groups/default/purge', { kind: 'mail', after });
  like(t, body, { code: 'queue_in_use', count: 250, outcome_unknown: true });
  like(t, await counts(), { ready });
});

test('refuses a damaged `after`, that of another request, and a malformed duration', async (t) => {
  const { path, part, send, counts } = await newQueue();
  await send(COUNT);
  const { next } = (await part('abort', { kind: 'mail' })).body;
  const changed = Buffer.from(next, 'base64url').toString().replace('"from":', '"force":true,"from":');
  for (const [route, json] of [
    ['abort', { kind: 'mail', after: next.slice(0, -9) }],
    ['abort', { kind: 'mail', after: Buffer.from(changed).toString('base64url') }],
    ['abort', { kind: 'mail', after: '' }],
    ['abort', { all: true, after: next }],
    ['groups/default/purge', { kind: 'mail', after: next }],
  ] as const) {
    like(t, (await part(route, json)).body, { code: 'invalid_argument', field: 'after' });
  }
  const reply = await api.call('POST', `${path}/abort`, { all: true }, { headers: { 'phxqueue-part-ms': '1s' } });
  like(t, reply.body, { code: 'invalid_request' });
  like(t, await counts(), { ready: COUNT - 250 });
});
