/** The SDK on a cluster that has not been raised to feature level 6. */
import test from 'ava';
import { addGateway } from '../../../gateway/fixture.js';
import { StoreCluster } from '../../../store/store_fixture.js';
import { like } from '../../../support/like.js';
import { LENIENT_PROPOSE_LIMITS } from '../../../support/topic_settings.js';
import { until } from '../../../support/waiting.js';
import { all, open } from '../fixture.js';

const NEEDS_UPGRADE = { code: 'upgrade_required', message: /level 6/ };

test('at feature level 5, strict order and a search ask for an upgrade, and settings can be passed back', async (t) => {
  const cluster = await StoreCluster.prepare(t, { replicas: 1, groups: 1, topic: LENIENT_PROPOSE_LIMITS });
  const store = await cluster.startOne(0, { initial_level_max: 5 });
  await until('the store is ready', () => store.ready().ok);
  const client = await open(t, (await addGateway(t, cluster)).url);
  const strict = { strictOrder: true };
  await t.throwsAsync(client.createQueue('ledger', strict), NEEDS_UPGRADE);
  const queue = await client.createQueue('ledger', { strictOrder: false });
  await t.throwsAsync(queue.update(strict), NEEDS_UPGRADE);
  await t.throwsAsync(queue.group().update(strict), NEEDS_UPGRADE);
  await t.throwsAsync(queue.group('audit').create(strict), NEEDS_UPGRADE);
  await t.throwsAsync(all(queue.peek({ contains: 'A' })), NEEDS_UPGRADE);
  await t.throwsAsync(all(queue.peek({ state: 'settled', contains: 'A' })), NEEDS_UPGRADE);
  await t.throwsAsync(all(queue.deadLetters({ contains: 'A' })), NEEDS_UPGRADE);

  const [info, group] = [await queue.info(), await queue.group().info()];
  await client.createQueue('copy', info as object);
  await queue.update(info);
  await queue.group().update(group);
  const { name: _name, ...settings } = group;
  await queue.group('audit').create(settings);
  like(t, await queue.info(), { strictOrder: false, groups: [{ strictOrder: false }, { strictOrder: false }] });
});
