import test from 'ava';
import { SendBacklog } from '../../../../src/ts/gateway/http/overload/send_backlog.js';

function setUp() {
  const tasks: (() => void)[] = [];
  const running: (() => void)[] = [];
  const listener = { is_accepting: false, lacks_connections: false, is_full_of_sends: false };
  const backlog = new SendBacklog({ defer: (task) => tasks.push(task) }, listener);
  const [started, refused]: [string[], string[]] = [[], []];
  const add = (queue: string, arrived_ms: number, count = 1, is_first = false): void => {
    const start = (onEnd: () => void): void => {
      started.push(queue);
      running.push(onEnd);
    };
    const send = { bytes: 100, arrived_ms, is_first, start, refuse: () => refused.push(queue) };
    for (let left = count; left > 0; left -= 1) backlog.add(queue, send);
  };
  const serve = (count = Infinity): void => {
    for (const end of running.splice(0)) end();
    for (const task of tasks.splice(0, count)) task();
  };
  return { backlog, listener, started, refused, add, serve };
}

test('a lasting overload costs only the excess of its own queue, and a later burst is served whole', (t) => {
  const { backlog, started, refused, add, serve } = setUp();
  for (let now_ms = 0; now_ms < 5_000; now_ms += 10) {
    add('busy', now_ms, 30);
    add('quiet', now_ms, 2);
    serve(10);
  }
  t.is(started.length, 5_000);
  t.is(started.filter((queue) => queue === 'quiet').length, 1_000);
  t.true(refused.splice(0).length > 10_600, 'only the latest sends still wait');
  while (!backlog.is_empty) serve();
  add('busy', 8_000, 5_000);
  add('busy', 9_900, 5_000);
  serve();
  t.deepEqual(refused, []);
});

test('a burst of new connections may take longer to arrive, but not for ever', (t) => {
  const { listener, refused, add } = setUp();
  listener.lacks_connections = true;
  for (const now_ms of [0, 4_000]) add('busy', now_ms, 100, true);
  t.is(refused.length, 0);
  add('busy', 6_000, 1, true);
  t.is(refused.length, 2);
});

test('a slow turn refuses nothing of a queue with few sends', (t) => {
  const { listener, refused, add } = setUp();
  listener.lacks_connections = true;
  add('busy', 0, 100);
  add('quiet', 0);
  add('quiet', 500);
  add('busy', 500);
  t.deepEqual(refused, ['busy', 'busy']);
});

test('refusals wait while the server accepts connections, and then catch up', (t) => {
  const { listener, refused, add } = setUp();
  add('busy', 0, 100);
  listener.is_accepting = true;
  add('busy', 3_000, 9);
  t.is(refused.length, 0);
  listener.is_accepting = false;
  add('busy', 3_000, 1, true);
  t.is(refused.length, 20);
});

test('in an overload, a queue starts further sends only as earlier ones end', (t) => {
  const { listener, started, add, serve } = setUp();
  listener.lacks_connections = true;
  add('busy', 0, 300);
  serve();
  t.is(started.length, 256);
  serve();
  t.is(started.length, 300);
});

test('the memory of the waiting sends is bounded', (t) => {
  const { backlog, serve } = setUp();
  const add = () => backlog.add('q', { bytes: 2 ** 23, arrived_ms: 0, is_first: false, start() {}, refuse() {} });
  t.deepEqual([add(), add(), add()], [true, true, false]);
  serve(1);
  t.true(add());
});
