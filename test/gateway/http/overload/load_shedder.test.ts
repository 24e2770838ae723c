/** The bytes on a connection whose sends are refused unparsed. The server here refuses every send that it recognizes. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import test, { type ExecutionContext } from 'ava';
import { PROBLEM } from '../../../../src/ts/common/stream/stream_payloads.js';
import { TurnBudget } from '../../../../src/ts/common/throttling/turn_budget.js';
import { LoadShedder } from '../../../../src/ts/gateway/http/overload/load_shedder.js';
import { PacedInput } from '../../../../src/ts/gateway/http/overload/paced_input.js';
import type { BackloggedSend } from '../../../../src/ts/gateway/http/overload/send_backlog.js';
import { matchApiSend } from '../../../../src/ts/gateway/http/overload/unparsed_send.js';
import { like } from '../../../support/like.js';
import { RawConnection } from '../../../support/raw_connection.js';
import { postText } from '../../api/requests.js';

const PATH = '/v1/queues/q/messages';
const SEND = postText(PATH, 'body');
const sendWith = (header: string): string => SEND.replace('Host', `${header}\r\nHost`);

const REFUSING = { is_empty: false, add: (_: string, { refuse }: BackloggedSend) => Boolean(setImmediate(refuse)) };

async function setUp(t: ExecutionContext, backlog = REFUSING) {
  const shedder = new LoadShedder(backlog as never, [matchApiSend], () => undefined);
  const input = new PacedInput((error) => t.fail(String(error)), new TurnBudget(), shedder);
  const server = createServer(async (request, response) => {
    shedder.noteRequest(response);
    response.end(request.url === '/early' ? 'early' : await text(request));
  });
  await once(server.on('connection', (socket) => input.add(socket)).listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  const connection = await RawConnection.open((server.address() as AddressInfo).port);
  const ask = async (request: string): Promise<string> => `${(await connection.exchange(Buffer.from(request))).body}`;
  return { server, connection, ask };
}

test('a connection continues after refusals, also if a body arrives late and looks like requests', async (t) => {
  const { ask } = await setUp(t);
  like(t, JSON.parse(await ask(SEND)), { status: 429, code: 'overloaded', outcome_unknown: false });
  const body = SEND.repeat(5_000);
  t.regex(await ask(postText(PATH, '', body.length)), /overloaded/);
  t.is(await ask(body + postText('/echo', 'next')), 'next');
  t.regex(await ask(postText(PATH, body)), /overloaded/);
  t.is(await ask(postText('/echo', 'last')), 'last');
});

test("another request's body is never taken for a send", async (t) => {
  const { server, connection, ask } = await setUp(t);
  connection.send(postText('/echo', '', SEND.length));
  await once(server, 'request');
  t.is(await ask(SEND), SEND);
  const head = postText(PATH, '', 1_000);
  t.is(await ask(postText('/early', '', head.length)), 'early');
  t.is(await ask(head + postText('/echo', 'next')), 'next');
});

test('a waiting send counts with the part of its body that is read behind its head', async (t) => {
  const sizes: number[] = [];
  const add = (name: string, send: BackloggedSend): boolean => sizes.push(send.bytes) > 0 && REFUSING.add(name, send);
  for (const length of [20_000, 1_000_000]) {
    const { ask } = await setUp(t, { is_empty: false, add });
    await ask(postText(PATH, '', length));
  }
  t.deepEqual(sizes, [postText(PATH, '', 20_000).length + 20_000, 64 * 1024]);
});

test('pipelined sends are left to the HTTP server', async (t) => {
  const { ask } = await setUp(t);
  t.deepEqual([await ask(SEND + postText(PATH, 'second')), await ask('')], ['body', 'second']);
});

test('a send in protobuf is refused in protobuf', async (t) => {
  const { connection } = await setUp(t);
  const { body } = await connection.exchange(Buffer.from(sendWith('Content-Type: application/protobuf')));
  t.true(body.includes(Buffer.from(PROBLEM.encode({ code: 'overloaded' }))));
});

for (const header of ['Connection: close', 'Transfer-Encoding: chunked', 'Expect: 100-continue', 'Content-Length: 9']) {
  test(`the refusal of a send with a further "${header}" ends its connection`, async (t) => {
    const { connection, ask } = await setUp(t);
    t.regex(await ask(sendWith(header)), /overloaded/);
    t.is(await connection.end(), '');
  });
}
