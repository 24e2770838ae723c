import { runInNewContext } from 'node:vm';
import test from 'ava';
import { describeError, describeValue } from '../../../src/ts/common/text/describe.js';

test('describeValue shows the type of a value that looks like a number', (t) => {
  t.deepEqual([10, '10', 10n, [10], null, new Number(10)].map(describeValue), [
    '10',
    'the string "10"',
    '10n',
    '[ 10 ]',
    'null',
    '[Number: 10]',
  ]);
});

test('describeError follows causes and the members of an aggregate', (t) => {
  const members = [Object.assign(new Error('no route'), { code: 'EHOSTUNREACH' }), 'plain', { status: 502 }];
  t.is(
    describeError(new TypeError('fetch failed', { cause: new AggregateError(members) })),
    'TypeError: fetch failed; caused by AggregateError; includes Error: no route (EHOSTUNREACH); includes plain; ' +
      'includes { status: 502 }',
  );
  t.is(describeError(runInNewContext('new Error("outer", { cause: 7 })')), 'Error: outer; caused by 7');
});

test('describeError omits a cause that the message repeats, but not the cause of that', (t) => {
  const cause = new Error('refused', { cause: 'port 80' });
  t.is(describeError(new Error('failed: refused', { cause })), 'Error: failed: refused; caused by port 80');
});

test('a long message does not push its cause out of 1 KiB', (t) => {
  const text = describeError(new Error('😀'.repeat(5_000), { cause: new Error('the root') }));
  t.regex(text, /^Error: (?:😀){200,}; caused by Error: the root$/u);
  t.true(Buffer.byteLength(text) <= 1024);
});

test('describeError survives cycles, endless chains and values that throw', (t) => {
  const cycle = new Error('cycle');
  cycle.cause = cycle;
  t.is(describeError(cycle), 'Error: cycle');
  const endless = (depth: number): Error =>
    Object.defineProperty(new Error(`at ${depth}`), 'cause', { get: () => endless(depth + 1) });
  t.regex(describeError(endless(0)), /at 7$/);
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  for (const value of [proxy, Object.assign(new Error(), { toString: null, valueOf: null })]) {
    t.is(describeError(value), 'a value that cannot be described');
  }
  t.deepEqual([undefined, null, '', Symbol('s')].map(describeError), ['undefined', 'null', "''", 'Symbol(s)']);
});
