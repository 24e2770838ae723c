import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { Gauge, Registry } from 'prom-client';
import { AdminServer } from '../../src/ts/ops/admin.js';
import { RawConnection } from '../support/raw_connection.js';

test('a client that half-closes still receives a slow page', async (t) => {
  const registry = new Registry();
  new Gauge({ name: 'slow', help: 'Slow.', registers: [registry], collect: () => delay(50) }).set(3);
  const fine = () => ({ ok: true, reason: '' });
  const options = { host: '127.0.0.1', port: 0, registry, health: fine, ready: fine, status: () => ({}) };
  const server = await AdminServer.listen(options);
  t.teardown(() => server.close());
  const connection = await RawConnection.open(server.port);
  connection.socket.end('GET /metrics HTTP/1.1\r\nHost: admin\r\n\r\n');
  t.regex((await connection.reply()).body.toString(), /^slow 3$/m);
  t.is(await connection.end(), '');
});
