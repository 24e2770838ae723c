// The connections of the lease thread. This file needs a process of its own, because it replaces all HTTP connections.
import { Agent } from 'node:http';
import type { TcpNetConnectOpts } from 'node:net';
import test from 'ava';
import { addressTimeout } from '../../src/ts/common/net/address_timeout.js';
import { QueueCalls } from '../../src/ts/sdk/lease_thread/program/queue_calls.js';

test('the thread waits as long as its client for each address of a distant host', async (t) => {
  const limits: unknown[] = [];
  Reflect.set(Agent.prototype, 'createConnection', (options: TcpNetConnectOpts, fail: (error: Error) => void) => {
    limits.push(options.autoSelectFamilyAttemptTimeout);
    fail(new Error('no connection'));
  });
  const servers = { urls: ['http://localhost'], headers: {}, tls: undefined };
  const calls = new QueueCalls({ servers, queue: 'reports', group: undefined, name: 'worker', timeout_ms: 60_000 });
  t.deepEqual(await calls.settle('extend', ['a'], 30_000), ['failed']);
  t.deepEqual(limits, [addressTimeout().autoSelectFamilyAttemptTimeout]);
});
