import { text } from 'node:stream/consumers';
import test from 'ava';
import { Registry } from 'prom-client';
import { PushMetrics } from '../../../src/ts/gateway/push/push_metrics.js';
import { MetricsPage } from '../../../src/ts/ops/metrics_page.js';

test('a group has its series of push until the gateway stops serving it', async (t) => {
  const registry = new Registry();
  const [metrics, labels] = [new PushMetrics(registry), { queue: 'jobs', group: 'hook' }];
  const scrape = async () => (await text(new MetricsPage(registry).parts())).match(/^phxqueue_group_.*/gm);
  for (const _ of [0, 1]) metrics.countRequest(labels, 'failed', 5);
  metrics.setDown(labels, true);
  t.deepEqual(await scrape(), [
    'phxqueue_group_push_requests_total{queue="jobs",group="hook",outcome="failed"} 2',
    'phxqueue_group_push_receiver_down{queue="jobs",group="hook"} 1',
  ]);
  metrics.remove(labels);
  t.is(await scrape(), null);
});
