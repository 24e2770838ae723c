/** Checks the value of --memory. long/memory_budget.test.ts fills real nodes. */
import test from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { Run } from '../../support/processes.js';

test.serial('--memory refuses a size without a unit', async (t) => {
  const { status, stderr } = await new Run(PHXQUEUE, ['serve', '--memory', '2048']).ended();
  t.is(status, 2);
  t.regex(stderr, /at least 128MiB/);
});
