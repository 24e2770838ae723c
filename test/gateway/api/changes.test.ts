/** Repeats and abandons administrative requests at the HTTP API. */
import { randomUUID } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { connect } from 'node:net';
import test from 'ava';
import { REQUESTS_MS_MAX } from '../../../src/ts/common/throttling/turn_budget.js';
import { like } from '../../support/like.js';
import { shareGateway } from '../fixture.js';

const api = shareGateway();

function stamped(method: string, path: string, json: unknown, { id = randomUUID(), ago_ms = 0, age_ms = 0 } = {}) {
  const stamp = `id=${id}, sent=${Date.now() - ago_ms}, timeout=60000, age=${age_ms}`;
  return api.call(method, path, json, { headers: { 'content-type': 'application/json', 'phxqueue-change': stamp } });
}

const pathOfNewQueue = async () => `/v1/queues/${await api.newQueue()}`;

test('a repeated update does not reverse a later one', async (t) => {
  const [path, id] = [await pathOfNewQueue(), randomUUID()];
  like(t, (await stamped('PATCH', path, { max_attempts: 7 }, { id, age_ms: 5 })).body, { max_attempts: 7 });
  await api.call('PATCH', path, { max_attempts: 8 });
  like(t, await stamped('PATCH', path, { max_attempts: 7 }, { id }), { status: 200, body: { max_attempts: 8 } });
});

test('a repeated purge returns its first count, and spares later messages', async (t) => {
  const [path, id] = [await pathOfNewQueue(), randomUUID()];
  await api.call('POST', `${path}/messages`, { messages: [{ body: 'a' }, { body: 'b' }] });
  await stamped('POST', `${path}/groups/default/purge`, {}, { id });
  await api.call('POST', `${path}/messages`, { messages: [{ body: 'c' }] });
  like(t, (await stamped('POST', `${path}/groups/default/purge`, {}, { id, age_ms: 5 })).body, { count: 2, ready: 1 });
});

test('a repeated deletion succeeds, and spares a newer queue of the same name', async (t) => {
  const [path, id] = [await pathOfNewQueue(), randomUUID()];
  await stamped('DELETE', path, {}, { id });
  t.is((await stamped('DELETE', path, {}, { id, age_ms: 5 })).status, 204);
  await api.call('PUT', path, {});
  t.is((await stamped('DELETE', path, {}, { id })).status, 204);
  t.is((await api.call('GET', path)).status, 200);
});

for (const ago_ms of [3_600_000, -3_600_000]) {
  test(`a request that was sent ${ago_ms} ms ago changes nothing, and its reply has the server's time`, async (t) => {
    const [path, before_ms] = [await pathOfNewQueue(), Date.now()];
    const { status, body, headers } = await stamped('DELETE', path, {}, { ago_ms });
    like(t, { status, ...body }, { status: 503, retryable: true, outcome_unknown: false });
    t.true(Number(headers.get('phxqueue-time')) >= before_ms);
    t.is((await api.call('GET', path)).status, 200);
  });
}

test('a malformed stamp is refused with its rule', async (t) => {
  const { status, body } = await api.call('DELETE', await pathOfNewQueue(), undefined, {
    headers: { 'phxqueue-change': 'id=1' },
  });
  t.is(status, 400);
  t.regex(body.detail, /^PhxQueue-Change must have the form/);
});

// The gateway runs in this thread, so it finds both the request and the end of the connection, as after a pause.
test('a request without a stamp has no effect if its caller has already closed the connection', async (t) => {
  const path = await pathOfNewQueue();
  const socket = connect(api.gateway.port, '127.0.0.1');
  socket.end(`POST ${path}/groups/default/pause HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n`).resume();
  await once(socket, 'close');
  like(t, (await api.call('PATCH', path, { max_attempts: 2 })).body, { groups: [{ paused: false }] });
});

test.serial(
  'an abandoned request has no effect while the end of its connection waits behind other input',
  async (t) => {
    const path = await pathOfNewQueue();
    const head = (line: string) => `${line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n`;
    const sockets = Array.from({ length: 8 }, () => connect(api.gateway.port, '127.0.0.1'));
    for (const socket of sockets) socket.write(head(`GET ${path}`));
    await Promise.all(sockets.map((socket) => once(socket, 'data')));
    const useUpTurn = () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, REQUESTS_MS_MAX + 1);
    subscribe('http.server.request.start', useUpTurn);
    t.teardown(() => unsubscribe('http.server.request.start', useUpTurn));
    await Promise.all(sockets.map((socket) => once(socket.end(head(`POST ${path}/groups/default/pause`)), 'close')));
    like(t, (await api.call('PATCH', path, { max_attempts: 2 })).body, { groups: [{ paused: false }] });
  },
);
