/** Scenarios of one partition, compared with the text traces in traces/. `npm run traces` rewrites those; review the diff. */
import test from 'ava';
import { StrictOrder } from '../../../src/ts/protocol/queues/strict_order.js';
import { Script } from './script.js';

test('a message is leased and acknowledged, and repeated requests change nothing', (t) => {
  const script = new Script();
  script.send('a');
  script.receive({ request_id: 'r' });
  script.say('the reply was lost, so the worker repeats its request');
  script.receive({ request_id: 'r' });
  script.ack('a#1');
  script.say('the ack arrives again, and then a nack of the same lease');
  script.ack('a#1');
  script.nack('a#1');
  script.say('the history ends');
  script.pass(120_000);
  script.compare(t, 'ack');
});

test('a message is retried, becomes a dead letter, and is redriven', (t) => {
  const script = new Script({ max_attempts: 2 });
  script.send('a');
  script.receive();
  script.nack('a#1');
  script.receive();
  script.pass(1_000);
  script.receive();
  script.nack('a#2');
  script.removeDeadLetter('a', 'redrive');
  script.receive();
  script.ack('a#3');
  script.compare(t, 'retries');
});

test('an expired lease can be acknowledged until another worker takes the message', (t) => {
  const script = new Script();
  script.send('a');
  script.send('b');
  script.send('c');
  script.receive();
  script.pass(6_000);
  script.extend('c#1');
  script.pass(6_000);
  script.ack('a#1');
  script.receive();
  script.ack('b#1');
  script.ack('b#2');
  script.compare(t, 'expiry');
});

test('a release costs no attempt, with or without a delay', (t) => {
  const script = new Script();
  script.send('a');
  script.receive();
  script.release('a#1');
  script.receive();
  script.release('a#2', { duration_ms: 5_000 });
  script.receive();
  script.pass(5_000);
  script.receive();
  script.compare(t, 'release');
});

test('the messages of a key stay in order through a failure in a batch', (t) => {
  const script = new Script();
  script.send('a1', { key: 'a' });
  script.send('a2', { key: 'a' });
  script.send('b1', { key: 'b' });
  script.receive({ per_key: 2 });
  script.say('the failure of a1 takes a2 back, at no cost');
  script.nack('a1#1');
  script.ack('a2#1');
  script.ack('b1#1');
  script.pass(1_000);
  script.receive();
  script.ack('a1#2');
  script.receive();
  script.compare(t, 'key_order');
});

test('with strict order, a dead letter blocks its key until it is redriven or dropped', (t) => {
  const script = new Script({ strict_order: StrictOrder.ALWAYS });
  script.send('deposit', { key: 'account' });
  script.send('withdrawal', { key: 'account' });
  script.receive();
  script.nack('deposit#1', { dead: true });
  script.receive();
  script.say('a redrive keeps the place in the key');
  script.removeDeadLetter('deposit', 'redrive');
  script.receive();
  script.nack('deposit#2', { dead: true });
  script.removeDeadLetter('deposit', 'drop');
  script.receive();
  script.compare(t, 'strict_order');
});

test('a delayed message joins the backlog when it is due, and a duplicate is not stored', (t) => {
  const script = new Script();
  script.send('later', { key: 'k', delay_ms: 5_000, dedup_id: 'x' });
  script.send('again', { dedup_id: 'x' });
  script.send('now', { key: 'k' });
  script.pass(5_000);
  script.receive();
  script.ack('now#1');
  script.receive();
  script.compare(t, 'delay');
});

test('an abort ends a waiting message at once, and one in flight with its lease', (t) => {
  const script = new Script();
  for (const name of ['finishes', 'fails', 'expires', 'waits']) script.send(name);
  script.receive({ max: 3 });
  for (const name of ['finishes', 'fails', 'expires', 'waits']) script.abort(name);
  script.ack('finishes#1');
  script.nack('fails#1');
  script.pass(10_000);
  script.say('the handler has done the work after all');
  script.ack('expires#1');
  script.compare(t, 'abort');
});

test('a purge ends leases, and a replay brings messages back from the history', (t) => {
  const script = new Script();
  for (const name of ['a', 'b', 'c']) script.send(name);
  script.receive({ max: 2 });
  script.ack('a#1');
  script.purge();
  script.ack('b#1');
  script.replay();
  script.receive();
  script.compare(t, 'purge_and_replay');
});
