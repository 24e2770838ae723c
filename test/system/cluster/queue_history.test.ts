/** Shows that the checks of the workers' journal detect each kind of violation. */
import test from 'ava';
import { findViolations } from './queue_history.js';
import type { JournalRecord } from './queue_journal.js';

const SENT = new Map([['k', ['a', 'b']]]);

/** Returns the violations in steps such as "received a1 b2", which names the messages a and b and their leases. */
function violationsOf(...steps: string[]): string[] {
  const records = steps.map((step) => {
    const [event, ...names] = step.split(' ');
    const deliveries = names.map(([id = '', lease]) => {
      return { id, key: 'k', position: id === 'a' ? 0 : 1, lease: Number(lease), attempt: 1 };
    });
    return { worker: 0, event: event as JournalRecord['event'], deliveries };
  });
  return findViolations(SENT, records).map((line) => line.slice(0, line.indexOf(':')));
}

const A_DONE = ['received a1', 'handled a1', 'acked a1'];

test('accepts retries, withdrawn messages and a worker that outlives its lease', (t) => {
  t.deepEqual(violationsOf('received a1 b2', 'failed a1', 'received a3 b4', 'handled a3 b4', 'acked a3 b4'), []);
  t.deepEqual(violationsOf('received a2 b3', 'handled a2 b3', 'acked a2 b3', 'received a1', 'handled a1'), []);
});

test('reports a message that no worker handled', (t) => {
  t.deepEqual(violationsOf(...A_DONE, 'received b2'), ['lost']);
});

test('reports a message that was stored twice', (t) => {
  t.deepEqual(violationsOf(...A_DONE, 'received b2 c3', 'handled b2 c3'), ['stored under another id']);
});

test('reports a lease that two receives returned', (t) => {
  t.deepEqual(violationsOf(...A_DONE, 'received b2', 'received b2', 'handled b2'), ['lease given out twice']);
});

test('reports a delivery after a confirmed ack', (t) => {
  t.deepEqual(violationsOf(...A_DONE, 'received a2 b3', 'handled b3'), ['delivered again after this ack']);
});

test('reports a message that overtakes the previous one of its key', (t) => {
  t.deepEqual(violationsOf('received a1', 'received b2', 'handled b2', 'handled a1'), ['handled out of order']);
  t.deepEqual(violationsOf('received a1', 'handled a1', 'received b2', 'received a3', 'handled b2'), [
    'delivered out of order',
  ]);
});
