import test from 'ava';
import { shareGateway } from './fixture.js';

const api = shareGateway();

test('a message is sent, received and acknowledged', async (t) => {
  const path = `/v1/queues/${await api.newQueue()}`;
  const headers = { traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01' };
  const sent = await api.call('POST', `${path}/messages`, { messages: [{ body: 'hello', key: 'k', headers }] });
  t.like(sent, { status: 200, body: { results: [{ duplicate: false }] } });
  const [message] = (await api.call('POST', `${path}/receive`)).body.messages;
  t.like(message, { id: sent.body.results[0].id, body: 'hello', key: 'k', headers, attempt: 1, isolate: false });
  t.deepEqual((await api.call('POST', `${path}/ack`, { receipts: [message.receipt] })).body, {
    results: [{ ok: true }],
  });
  t.like((await api.call('GET', path)).body, { sent: 1, groups: [{ name: 'default', ready: 0, acknowledged: 1 }] });
});

test('the OpenAPI document describes the routes with shared schemas', async (t) => {
  const { body } = await api.call('GET', '/v1/openapi.json');
  const { requestBody, responses } = body.paths['/v1/queues/{queue}'].put;
  t.false(requestBody.required);
  t.deepEqual(responses['201'].content['application/json'].schema, { $ref: '#/components/schemas/Queue' });
  t.true(body.components.schemas.Problem.required.includes('retryable'));
  t.true(body.paths['/v1/queues/{queue}/ack'].post.requestBody.required);
});
