/**
 * `ProposeGate` sheds load: it reports a Paxos group as stuck, so that Adds are refused, while a proposal is overdue.
 */
import test from 'ava';
import { ProposeGate } from '../../../src/ts/store/shared/propose_gate.js';

test('a group is stuck while its oldest proposal is older than the threshold', (t) => {
  let now_ms = 0;
  const gate = new ProposeGate({ groups: 2, now_ms: () => now_ms });
  t.false(gate.isStuck(0, 100));
  const first = gate.begin(0);
  now_ms = 60;
  const second = gate.begin(0);
  now_ms = 100;
  t.false(gate.isStuck(0, 100));
  now_ms = 101;
  t.true(gate.isStuck(0, 100));
  t.false(gate.isStuck(1, 100), 'other Paxos groups are unaffected');
  t.false(gate.isStuck(0, 0), 'a threshold of 0 disables the check');
  gate.end(0, first);
  t.false(gate.isStuck(0, 100), 'the next proposal is within the threshold');
  now_ms = 200;
  t.true(gate.isStuck(0, 100));
  gate.end(0, second);
  t.false(gate.isStuck(0, 100));
});

test('the threshold grows by the timeout extension of the group', (t) => {
  let now_ms = 0;
  const gate = new ProposeGate({ groups: 2, now_ms: () => now_ms, extensionMs: (group) => 1_000 * group });
  gate.begin(0);
  gate.begin(1);
  now_ms = 1_800;
  t.deepEqual([gate.isStuck(0, 800), gate.isStuck(1, 800)], [true, false]);
  now_ms += 1;
  t.true(gate.isStuck(1, 800));
});
