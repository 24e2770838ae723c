/** When a partition asks for a tick, and the time that a command has. */
import test from 'ava';
import { HALF_SPEED } from '../../../../../src/ts/store/host/partitions/command_format.js';
import { hasExpiredData, timeToNextTimer } from '../../../../../src/ts/store/host/partitions/tick.js';
import { TENANT_BURST_MS, TENANT_HEAD_START } from '../../../../../src/ts/store/queue/limits.js';
import { START_MS } from './fixture.js';
import { ONE_GROUP, SteppedQueue, upTo } from './stepped.js';

test('a partition asks for a tick when the rate limit lets a tenant continue', (t) => {
  const queue = new SteppedQueue({ tenant_rate_per_s: 1 });
  queue.send(['a', 'b'].map((body) => ({ body, tenant: 'acme' })));
  queue.drain();
  t.is(timeToNextTimer(queue.partition, queue), 1_000 - TENANT_BURST_MS + 1);
});

test('a partition with too many idle tenants asks for a tick, which forgets them', (t) => {
  const queue = new SteppedQueue();
  queue.send(upTo(TENANT_HEAD_START + 1).map((number) => ({ body: 'm', tenant: `${number}` })));
  queue.ack(queue.receive({ max: TENANT_HEAD_START + 1 }));
  t.true(hasExpiredData(queue.partition, queue));
  queue.tick();
  t.false(hasExpiredData(queue.partition, queue));
});

for (const [level, advance_ms] of [
  [4, 0],
  [5, 500],
] as const) {
  test(`at level ${level}, a command without a wall time advances it by ${advance_ms} ms in a second`, (t) => {
    const queue = new SteppedQueue({}, ONE_GROUP, level);
    queue.clock_ms += 1_000;
    queue.wall_ms = HALF_SPEED;
    queue.tick();
    t.is(queue.state.wall_ms, START_MS + advance_ms);
  });
}
