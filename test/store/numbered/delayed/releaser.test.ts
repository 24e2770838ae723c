import test from 'ava';
import { lineLogger } from '../../../../src/ts/common/diagnostics/logger.js';
import { encode } from '../../../../src/ts/protocol/messages.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { encodeDelay } from '../../../../src/ts/store/numbered/delayed/command.js';
import { Releaser } from '../../../../src/ts/store/numbered/delayed/releaser.js';
import { MemoryLog } from '../../../support/memory_log.js';
import { until } from '../../../support/waiting.js';
import { TEST_REPLICAS, testItem, testView } from '../../requests.js';

const QUEUES = [0, 1, 2, 3, 4];

test('releases the due items of several queues in one instance', async (t) => {
  const machine = new StoreStateMachine(1);
  const log = new MemoryLog(machine, 1, TEST_REPLICAS);
  const items = [{ due_ms: 10, sequence: 0, item: encode('QItem', testItem('a')) }];
  for (const queue_id of QUEUES) {
    // `settled_below` is a producer's promise never to resend a lower sequence number to the queue.
    await log.propose(0, encodeDelay({ time_ms: 1, queue_id, producer: null, settled_below: 0, items }));
  }
  const before = log.appliedThrough(0);
  const releaser = new Releaser({
    log,
    machine,
    view: testView,
    hasSpace: () => true,
    now_ms: () => 20,

    logger: lineLogger((level, line) => level === 'warn' && t.fail(line)),
    onFatal: (error) => t.fail(String(error)),
  });
  t.teardown(() => releaser.stop());
  releaser.start();
  await until('all items are released', () => machine.sum(({ delayed }) => delayed.count) === 0);
  t.deepEqual(
    QUEUES.map((queue_id) => machine.ensureQueue(queue_id).index.items),
    QUEUES.map(() => 1),
  );
  t.is(log.appliedThrough(0) - before, 1, 'one instance appended all items');
});
