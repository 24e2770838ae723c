/** A replica that was down while its peers truncated their logs catches up from a checkpoint, despite faults. */
import test from 'ava';
import { SHORT_POLL_MS, until, untilFound } from '../support/waiting.js';
import { assertConverged, LAGGING, limitParts, passAll, withLaggingReplica } from './catch_up_setup.js';

test('a lagging replica catches up from a checkpoint under load, and reaches the same state', async (t) => {
  const cluster = await withLaggingReplica(t);
  const stop = cluster.load();
  await cluster.start(LAGGING);
  const resumed_line = new RegExp(`^${LAGGING} group resumed group=0 `);
  await untilFound('the replica resumes from the checkpoint', () =>
    cluster.lines.find((line) => resumed_line.test(line)),
  );
  await stop();
  await assertConverged(t, cluster);
});

test('a receiver that crashes during a checkpoint transfer starts over', async (t) => {
  const cluster = await withLaggingReplica(t);
  const { filter, received_parts } = limitParts(3);
  cluster.filter = filter;
  await cluster.start(LAGGING);
  await until('some parts have arrived', () => received_parts() > 3, SHORT_POLL_MS);
  await cluster.crash(LAGGING);
  cluster.filter = passAll;
  await cluster.start(LAGGING);
  await assertConverged(t, cluster);
});
