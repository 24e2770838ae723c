import test, { type ExecutionContext } from 'ava';
import { HandlerDeadlines, SharedDeadline } from '../../../src/ts/consumer/dispatch/handler_deadlines.js';
import { gate } from '../../support/consumers.js';

/** Keeps the process alive during a test, because the timer of a deadline does not. */
function keepAlive(t: ExecutionContext): void {
  const timer = setInterval(() => undefined, 1_000);
  t.teardown(() => clearInterval(timer));
}

test('a shared deadline fires only for the calls that still run', async (t) => {
  keepAlive(t);
  const deadline = new SharedDeadline(Date.now() + 1, 1);
  const fired: string[] = [];
  const last = gate();
  // The timer stops when the only call ends, and must start again for the next one.
  deadline.unwatch(deadline.watch(() => fired.push('ended alone')));
  const ended = deadline.watch(() => fired.push('ended among others'));
  deadline.watch(() => fired.push('running'));
  deadline.watch(last.open);
  deadline.unwatch(ended);
  await last.opened;
  t.deepEqual(fired, ['running']);
});

test('a call that starts as a deadline expires gets a deadline of its own', async (t) => {
  keepAlive(t);
  const deadlines = new HandlerDeadlines(1);
  let fired = 0;
  for (let call = 0; call < 50; call += 1) {
    await new Promise<void>((resolve) => deadlines.next().watch(resolve));
    fired += 1;
  }
  t.is(fired, 50);
});

test('a limit of 0 means no deadline', (t) => {
  t.is(new HandlerDeadlines(0).next().at_ms, Number.POSITIVE_INFINITY);
});
