/**
 * The path between a node's gateway and its own store. This file needs a process of its own, because it counts the
 * messages between threads, which the pool's module hooks also send.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { mock } from 'node:test';
import { MessagePort, Worker } from 'node:worker_threads';
import test from 'ava';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { ClientLink } from '../../src/ts/rpc/client/link.js';
import { rpc_events } from '../../src/ts/rpc/events.js';
import { connect } from '../../src/ts/sdk/client.js';
import { textCodec } from '../../src/ts/sdk/formats/body.js';
import { startNode } from '../../src/ts/serve/node.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';

const MESSAGES = 20;

test.serial('a message gets from send to ack without JSON, an encoded RPC or a message between threads', async (t) => {
  const data = await mkdtemp(join(tmpdir(), 'phxqueue-'));
  const lines: string[] = [];
  const posts = [mock.method(Worker.prototype, 'postMessage'), mock.method(MessagePort.prototype, 'postMessage')];
  const [over_http, over_link] = [mock.method(RpcClient.prototype, 'call'), mock.method(ClientLink.prototype, 'call')];
  let threads = 0;
  const onThread = (): number => (threads += 1);
  process.on('worker', onThread);
  const answers: string[] = [];
  const unsubscribe = rpc_events.answer.subscribe(({ path }) => answers.push(path));
  const node = await startNode({ data, listen: '127.0.0.1:0', logger: lineLogger((_, line) => lines.push(line)) });
  const client = await connect(node.url, { timeoutMs: TEST_TIMEOUT_MS, failoverMs: TEST_TIMEOUT_MS });
  t.teardown(async () => {
    await client.close();
    await node.close();
    unsubscribe();
    process.off('worker', onThread);
    for (const each of [...posts, over_http, over_link]) each.mock.restore();
    await rm(data, { recursive: true });
  });
  await node.whenReady();
  await fetch(`${node.url}/v1/queues/jobs`, { method: 'PUT' });
  t.true(lines.some((line) => /^audit action=CreateQueue result=0/.test(line)));
  for (const each of [over_http, over_link]) each.mock.resetCalls();

  const jobs = client.queue('jobs', { codec: textCodec });
  const [parse, stringify] = [mock.method(JSON, 'parse'), mock.method(JSON, 'stringify')];
  t.teardown(() => {
    for (const each of [parse, stringify]) each.mock.restore();
  });
  let onHandled = (_body: number): void => undefined;
  const worker = jobs.work(({ body }) => onHandled(Number(body)), { concurrency: 1 });
  for (let sent = 0; sent < MESSAGES; sent += 1) {
    const handled = new Promise((resolve) => {
      onHandled = resolve;
    });
    await jobs.send(String(sent));
    t.is(await handled, sent);
  }
  await worker.close();

  // The status of the cluster is JSON too, and has none of these fields.
  const texts = [
    ...parse.mock.calls.map((call) => call.arguments[0]),
    ...stringify.mock.calls.map((call) => call.result),
  ];
  t.deepEqual(
    texts.filter((text) => /"(?:messages|results|receipts?|request_id|body)":/.test(String(text))),
    [],
  );
  // These run in the background, whether or not there are messages.
  const is_background = /^(?:WatchKeys|ClaimPushes|GetTotals|Status|ListPartitions)$/;
  const methods = over_http.mock.calls.map((call) => call.arguments[2]).filter((name) => !is_background.test(name));
  t.deepEqual(methods, []);
  t.is(over_link.mock.callCount(), 0);
  // The lease thread learns of the worker's start, its shared memory and its end. Node.js adds the thread's program.
  t.deepEqual([threads, ...posts.map((each) => each.mock.callCount())], [1, 3, 4]);
  t.is(answers.filter((path) => path.endsWith('/Send')).length, MESSAGES);
  const metrics = await (await fetch(`${node.url}/metrics`)).text();
  t.regex(metrics, new RegExp(`^phxqueue_\\w+\\{[^}]*method="Send"[^}]*\\} ${MESSAGES}$`, 'm'));
});
