import test from 'ava';
import { checkJobsLevel } from '../../../src/ts/store/named/jobs_level.js';
import { startVirtual } from './background/virtual_store.js';

test('below feature level 3, a newer feature is refused with the command that raises the level', (t) => {
  const { store } = startVirtual(t);
  const check = () => checkJobsLevel(store.queues.context, 0, 'a priority');
  t.notThrows(check);
  store.log.level = 2;
  const message = /^a priority needs feature level 3, but store 1 is at level 2: .* "phxqueue cluster upgrade"$/;
  t.like(t.throws(check, { message }), { reason: 'upgrade_required' });
});
