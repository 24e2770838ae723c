// Simulates distant servers. A loopback connection opens at once, so this file delays every connect of its process.
import { Socket } from 'node:net';
import test from 'ava';
import { DeadLetters } from '../../src/ts/producer/dead_letter_client.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { deploy } from '../support/deployment.js';
import { like } from '../support/like.js';

const ROUND_TRIP_MS = 350;
const WAIT_MS = 20_000;

const sockets: Socket[] = [];
const { connect } = Socket.prototype;
Socket.prototype.connect = function (this: Socket, ...args: unknown[]): Socket {
  sockets.push(this);
  Reflect.set(this, 'connecting', true);
  setTimeout(() => this.destroyed || Reflect.apply(connect, this, args), ROUND_TRIP_MS);
  return this;
};

test.serial('clients with default settings reach distant servers', async (t) => {
  const { global_config_path, store } = await deploy(t);
  const page = encode('DeadLettersResponse', { groups: 1, led_group_ids: [0] });
  store.operatorAnswer = () => ({ result: RetCode.OK, body: [page] });
  const producer = new Producer({ global_config_path, failover_wait_ms: WAIT_MS, timeout_ms: WAIT_MS });
  const letters = new DeadLetters({ global_config_path, failover_wait_ms: WAIT_MS });
  t.teardown(() => Promise.all([producer.close(), letters.close()]).then(() => undefined));
  like(t, await producer.enqueue({ pub_id: 1, handle_id: 1, buffer: 'x' }), { cursor: 1n });
  t.deepEqual(await letters.list(1), []);
});

test.serial('an explicit connect_timeout_ms is not extended for distant servers', async (t) => {
  const { global_config_path } = await deploy(t);
  const producer = new Producer({ global_config_path, connect_timeout_ms: 100, failover_wait_ms: 1_000 });
  t.teardown(() => producer.close());
  await t.throwsAsync(producer.enqueue({ pub_id: 1, handle_id: 1, buffer: 'x' }), { code: 'RPC_CONNECT' });
});

test.serial('closing a client destroys the sockets that are still connecting', async (t) => {
  const { store } = await deploy(t);
  const client = new RpcClient({ connect_timeout_ms: Number.POSITIVE_INFINITY });
  sockets.length = 0;
  const calls = store.addrs.map((addr) => client.call(addr, 'store', 'PHXEcho', new Uint8Array()));
  const failed = Promise.all(calls.map((call) => t.throwsAsync(call, { code: 'CLOSED' })));
  await new Promise((resolve) => process.nextTick(resolve));
  await client.close();
  t.deepEqual(
    sockets.map((socket) => socket.destroyed),
    [true, true, true],
  );
  await failed;
});
