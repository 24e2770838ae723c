/** Which settings of an older queue count as old defaults. */
import test from 'ava';
import { parseAttributes, SQS_SETTINGS } from '../../src/ts/gateway/sqs/queue_attributes.js';
import type { QueueEntry, QueueSettings } from '../../src/ts/protocol/messages.js';
import { oldDefaultsOf } from '../../src/ts/protocol/queues/new_defaults.js';
import { DEFAULT_SETTINGS } from '../../src/ts/protocol/queues/settings.js';
import { blankEntry } from '../../src/ts/store/cluster/catalog/master/directory.js';

function olderQueue(settings: Partial<QueueSettings>): QueueEntry {
  return { ...blankEntry('orders'), queue_uid: 1, settings: { ...DEFAULT_SETTINGS, ...settings } };
}

test('the maxReceiveCount 5 of a queue that SQS has created is no old default', (t) => {
  const policy = { deadLetterTargetArn: 'arn:aws:sqs:us-east-1:000000000000:failed', maxReceiveCount: 5 };
  const { settings } = parseAttributes('orders', { RedrivePolicy: JSON.stringify(policy) });
  t.deepEqual(oldDefaultsOf(olderQueue({ ...SQS_SETTINGS, ...settings })), ['strict_order']);
  t.deepEqual(oldDefaultsOf(olderQueue(settings)), ['max_attempts', 'backoff_max_ms', 'strict_order']);
});
