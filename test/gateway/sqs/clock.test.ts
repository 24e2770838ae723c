import { mock } from 'node:test';
import test from 'ava';
import { shareGateway } from '../fixture.js';
import { sqsClient } from './fixture.js';

const HOUR_MS = 3_600_000;
const api = shareGateway();

test("a successful reply sets the AWS SDK's clock to the cluster's time, and not to the node's", async (t) => {
  mock.method(api.gateway.keys.clock, 'now_ms', () => Date.now() + HOUR_MS);
  t.teardown(() => mock.restoreAll());
  const sqs = sqsClient(api.url);
  await sqs.listQueues({});
  t.true(sqs.config.systemClockOffset > HOUR_MS / 2);
});
