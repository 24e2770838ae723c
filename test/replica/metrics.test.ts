import test from 'ava';
import { Registry } from 'prom-client';
import { ReplicaMetrics } from '../../src/ts/replica/metrics.js';

test('counts leadership transfers under both the standard and the deprecated name', async (t) => {
  const metrics = new ReplicaMetrics(new Registry(), 'store');
  t.teardown(() => metrics.close());
  // The reason `home` means a transfer to the preferred leader.
  metrics.countTransfer('home', true);
  metrics.countTransfer('disk_full', false);
  const lines = (await metrics.registry.metrics()).split('\n');
  for (const name of ['phxqueue_store_leadership_transfers_total', 'phxqueue_store_hand_overs_total']) {
    t.true(lines.includes(`${name}{reason="home",result="done"} 1`), name);
    t.true(lines.includes(`${name}{reason="disk_full",result="failed"} 1`), name);
  }
});
