import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { TurnBudget } from '../../../../src/ts/common/throttling/turn_budget.js';
import { PacedInput } from '../../../../src/ts/gateway/http/overload/paced_input.js';
import { like } from '../../../support/like.js';

/** Each step takes 1 ms of the returned budget. */
function countSteps(t: ExecutionContext) {
  const counts = { steps: 0, most_in_a_turn: 0 };
  let before = 0;
  const onTurn = (): void => {
    counts.most_in_a_turn = Math.max(counts.most_in_a_turn, counts.steps - before);
    before = counts.steps;
    immediate = setImmediate(onTurn);
  };
  let immediate = setImmediate(onTurn);
  t.teardown(() => clearImmediate(immediate));
  return { counts, budget: new TurnBudget(4, () => counts.steps) };
}

test.serial('waiting tasks start in order, and the promises that they settle count as their time', async (t) => {
  const { counts, budget } = countSteps(t);
  const order: number[] = [];
  const numbers = Array.from({ length: 20 }, (_, at) => at);
  const task = async (at: number): Promise<void> => {
    await budget.laterTurn();
    counts.steps = order.push(at);
  };
  const tasks = Promise.all(numbers.map(task));
  t.false(budget.hasTime());
  await tasks;
  await nextTurn();
  t.deepEqual([order, counts.most_in_a_turn], [numbers, 4]);
  await nextTurn();
  t.true(budget.hasTime());
});

test.serial('the requests of many sockets are spread over turns, with little of their input in memory', async (t) => {
  const { counts, budget } = countSteps(t);
  const bugs: unknown[] = [];
  const input = new PacedInput((error) => bugs.push(error), budget);
  const sockets: Socket[] = [];
  let [passed_bytes, held_bytes_max] = [0, 0];
  const server = createServer((request, response) => {
    if (request.method === 'GET') throw new Error('a planted bug');
    let length = 0;
    request.on('data', (bytes: Buffer) => {
      counts.steps += 1;
      length += bytes.length;
      passed_bytes += bytes.length;
      held_bytes_max = Math.max(held_bytes_max, sockets.reduce((sum, each) => sum + each.bytesRead, 0) - passed_bytes);
    });
    request.on('end', () => response.end(String(length)));
  });
  server.on('connection', (socket) => {
    input.add(socket);
    sockets.push(socket);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close());
  const open = (): Socket => connect((server.address() as AddressInfo).port, '127.0.0.1');
  t.is(await text(open().end('GET / HTTP/1.0\r\n\r\n')), '');
  like(t, bugs, [{ message: 'a planted bug' }]);
  const clients = Array.from({ length: 400 }, open);
  while (sockets.length <= clients.length) await once(server, 'connection');
  const request = Buffer.from(`POST / HTTP/1.0\r\nContent-Length: 70000\r\n\r\n${'x'.repeat(70_000)}`);
  const replies = await Promise.all(clients.map((client) => text(client.end(request))));
  t.true(replies.every((reply) => reply.endsWith('\r\n70000')));
  // A turn may start both new reads and waiting ones.
  t.true(counts.most_in_a_turn <= 8, `${counts.most_in_a_turn} steps in one turn`);
  t.true(held_bytes_max < 20 * 2 ** 20, `${held_bytes_max} bytes were held`);
});
