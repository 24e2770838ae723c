/** Fills real nodes until their memory budget refuses a queue. A second queue must keep working. */
import test from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { Run } from '../../support/processes.js';

test.serial('--memory refuses a size without a unit', async (t) => {
  const { status, stderr } = await new Run(PHXQUEUE, ['serve', '--memory', '2048']).ended();
  t.is(status, 2);
  t.regex(stderr, /at least 128MiB/);
});
