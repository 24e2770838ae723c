import test from 'ava';
import { watchMasters } from '../../../bench/bad_days/masters.js';

const leads = (time: number, groups: string) =>
  JSON.stringify({ time, msg: `MASTERSTAT: INFO: ${groups}: this replica is master` });

test('a regained lease counts as a lapse, and a takeover and its return as two changes', (t) => {
  const [first, second] = [{ output: [leads(1, 'groups 0, 2-3')] }, { output: [leads(1, 'group 1')] }];
  const count = watchMasters([first, second]);
  first.output.push(leads(2, 'groups 0, 2-3'), leads(4, 'group 3'));
  second.output.push(leads(3, 'group 3'));
  t.deepEqual(count(), { changes: 2, lapses: 3 });
});
