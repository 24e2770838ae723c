import test from 'ava';
import { ADMIN, addKeyedGateway, send, startStore } from './fixture.js';

const FOREIGN = [
  { host: 'shop.example' },
  { host: 'localhost.shop.example:7400' },
  { host: '127.0.0.1.shop.example' },
  { host: 'shop.example:7400', origin: 'http://shop.example:7400' },
  { origin: 'https://shop.example' },
  { origin: 'null' },
  { host: 'localhost:7400', origin: 'http://localhost:3000' },
  { 'sec-fetch-site': 'cross-site' },
  { 'sec-fetch-site': 'same-site' },
];
const OWN = [
  {},
  { host: 'localhost' },
  { host: '[::1]:7400', 'sec-fetch-site': 'none' },
  { host: 'localhost:7400', origin: 'http://localhost:7400', 'sec-fetch-site': 'same-origin' },
];

test.serial('without keys, a web page on another origin cannot use the API', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t), {});
  await api.admin('PUT /v1/queues/a');
  for (const headers of FOREIGN) {
    for (const line of ['POST /v1/queues/a/send', 'GET /v1/queues/a/messages', 'GET /metrics']) {
      t.is((await send(api.gateway.url, line, headers)).status, 403, `${line} ${JSON.stringify(headers)}`);
    }
  }
  for (const headers of OWN) t.is((await send(api.gateway.url, 'POST /v1/queues/a/send', headers, 1)).status, 200);
  t.is((await api.admin('GET /v1/queues/a')).sent, OWN.length);
  const preflight = await send(api.gateway.url, 'OPTIONS /v1/queues/a', { origin: 'https://shop.example' });
  t.is(preflight.headers['access-control-allow-origin'], undefined);
});

test.serial('with keys, the API answers under any host name', async (t) => {
  const { gateway } = await addKeyedGateway(t, await startStore(t));
  const headers = { host: 'queue.example', origin: 'https://queue.example', authorization: `bearer ${ADMIN}` };
  t.is((await send(gateway.url, 'GET /v1/queues', headers)).status, 200);
});
