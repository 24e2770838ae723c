/** Test fixtures for a consumer that runs in the test's process, against fake in-memory stores. */
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { Consumer, type ConsumerOptions } from '../../src/ts/consumer/consumer.js';
import type { ConsumedItem, Handler } from '../../src/ts/consumer/handler.js';
import { CONSUMER_PORT, type Deployment, type DeploymentOptions, deploy, fastPollingQueue } from './deployment.js';

/** A deployment with a consumer, its log lines and its dead-letter file. */
export interface ConsumerFixture extends Deployment {
  readonly consumer: Consumer;
  readonly lines: string[];
  readonly dead_letter_path: string;
}

/** Returns an item's buffer as a string. */
export function textOf({ buffer }: Pick<ConsumedItem, 'buffer'>): string {
  return Buffer.from(buffer).toString();
}

/** Creates a consumer with `handler` for handle_id 1. It is not started, and is stopped when the test ends. */
export async function createConsumer(
  t: ExecutionContext,
  handler: Handler,
  deployment: DeploymentOptions = {},
  options: Partial<ConsumerOptions> = {},
): Promise<ConsumerFixture> {
  const deployed = await deploy(t, deployment);
  const lines: string[] = [];
  const dead_letter_path = join(deployed.folder, 'data', 'dead_letters.jsonl');
  const consumer = new Consumer({
    global_config_path: deployed.global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handlers: { 1: handler },
    dead_letter_path,
    grace_ms: 500,
    log: (level, line) => lines.push(`${level}: ${line}`),
    ...options,
  });
  t.teardown(() => consumer.stop());
  return { ...deployed, consumer, lines, dead_letter_path };
}

/** A deployment in which queue 0 receives new items and queue 1 receives up to two retries. */
export const WITH_RETRIES: DeploymentOptions = {
  queue_infos: [fastPollingQueue(1, '0'), fastPollingQueue(2, '1', { count: 2 })],
  pubs: [{ pub_id: 1, queue_info_ids: [1, 2], consumer_group_ids: [1] }],
};

/** Returns a promise, `opened`, and the function that resolves it. */
export function gate(): { readonly opened: Promise<void>; readonly open: () => void } {
  let open: () => void = () => undefined;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { opened, open };
}
