import test from 'ava';
import { HOUR_MS } from '../../../../gateway/fixture.js';
import { like } from '../../../../support/like.js';
import { api, cli, send } from '../effects_setup.js';
import { failNextMessage } from '../fixture.js';

test.serial('a search finds each state once, and --contains filters the listings', async (t) => {
  const queue = await api.newQueue();
  const receive = async () => (await api.call('POST', `/v1/queues/${queue}/receive`, {})).body.messages[0].receipt;
  const body = 'order A-1001';
  const settled = await send(queue, { body });
  await api.call('POST', `/v1/queues/${queue}/ack`, { receipts: [await receive()] });
  const dead = await send(queue, { body });
  await failNextMessage(api.url, queue, 'default');
  await send(queue);
  await failNextMessage(api.url, queue, 'default');
  const in_flight = await send(queue, { key: 'A-1001' });
  await receive();
  await send(queue);
  const ready = await send(queue, { headers: { order: 'A-1001' } });
  const delayed = await send(queue, { body, delay_ms: HOUR_MS });

  const json = Object.entries({ delayed, ready, in_flight, dead, settled }).map(([state, id]) => ({ state, id }));
  like(t, await cli(`search ${queue} a-1001 --json`), { status: 0, json });
  like(t, (await cli(`peek ${queue} --contains a-1001 --json`)).json, [{ messages: [{ id: ready }] }]);
  like(t, (await cli(`dead-letters list ${queue} --contains a-1001 --json`)).json, [{ messages: [{ id: dead }] }]);
});

test.serial('a search says that it has reached its limit, and where the dead letters are', async (t) => {
  const dead_letter_queue = await api.newQueue();
  const queue = await api.newQueue({ dead_letter_queue, groups: ['billing'] });
  const id = await send(queue);
  await send(queue);
  const run = await cli(`search ${queue} a --group billing --limit 1 --json`);
  like(t, run, { status: 0, json: [{ id }] });
  t.regex(run.stderr, new RegExp(`Raise --limit.\n.*dead letters to ${dead_letter_queue}:`));
});

test.serial('a search takes the first group of a queue without a default one, and names the others', async (t) => {
  const queue = await api.newQueue({ groups: ['billing', 'mail'] });
  const id = await send(queue);
  const run = await cli(`search ${queue} a --json`);
  like(t, run, { status: 0, json: [{ id }] });
  t.regex(run.stderr, /the group billing.*: mail/);
});

test.serial('--key filters the list of dead letters', async (t) => {
  const queue = await api.newQueue();
  await send(queue, { key: 'ab' });
  await failNextMessage(api.url, queue, 'default');
  const id = await send(queue, { key: 'a' });
  await failNextMessage(api.url, queue, 'default');
  like(t, (await cli(`dead-letters list ${queue} --key a --json`)).json, [{ messages: [{ id }] }]);
});
