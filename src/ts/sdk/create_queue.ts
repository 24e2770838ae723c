/** `Client.createQueue`, which any number of processes may call at the same time. */
import { Backoff } from '../common/backoff.js';
import { describeValue } from '../common/describe.js';
import { argumentError, PhxQueueError } from './errors.js';
import type { Session } from './session.js';
import type { NewQueueSettings } from './settings.js';
import { RETRY_BACKOFF } from './transport/transport.js';
import { pause } from './waiting.js';
import { pathOf, toSnakeCase } from './wire.js';

const IF_EXISTS: readonly unknown[] = ['fail', 'keep', 'update'];
/** How often a call starts over, which takes about 30 s in all. */
const RESTARTS_MAX = 28;

/** Options of `Client.createQueue`. */
export interface CreateQueueOptions extends NewQueueSettings {
  /**
   * What to do if the queue exists and differs from the given settings. `fail` rejects with `queue_exists`. `keep` uses
   * the queue as it is. `update` changes the given settings and adds the missing groups, but cannot change `partitions`
   * or `stores`.
   * @default 'fail'
   */
  readonly ifExists?: 'fail' | 'keep' | 'update' | undefined;
}

/** Creates the queue, or treats the existing one as `ifExists` says. */
export async function createQueue(session: Session, name: string, options: CreateQueueOptions): Promise<void> {
  const { ifExists = 'fail', ...settings } = options;
  if (!IF_EXISTS.includes(ifExists)) {
    throw argumentError(`ifExists must be 'fail', 'keep' or 'update', not ${describeValue(ifExists)}`);
  }
  const backoff = new Backoff(RETRY_BACKOFF);
  for (let restarts = 0; ; restarts += 1) {
    try {
      // The server creates or compares in one step, so no other process can come between the two.
      return void (await session.request('PUT', pathOf(name), { body: toSnakeCase(settings) }));
    } catch (error) {
      if (ifExists === 'fail' || !hasCode(error, 'queue_exists')) throw error;
    }
    try {
      return void (await (ifExists === 'keep'
        ? session.request('GET', pathOf(name))
        : update(session, name, settings)));
    } catch (error) {
      if (restarts === RESTARTS_MAX || !hasCode(error, 'queue_not_found')) throw error;
    }
    // Another process is still creating the queue, or has deleted it meanwhile.
    await pause(backoff.next());
  }
}

async function update(
  session: Session,
  name: string,
  { groups = [], stores: _fixed, ...settings }: NewQueueSettings,
): Promise<void> {
  const request = { body: toSnakeCase(settings) };
  const queue = await session.request<{ groups: { name: string }[] }>('PATCH', pathOf(name), request);
  // Creating a group that exists would remove the settings that it overrides.
  const missing = groups.filter((group) => !queue.groups.some((each) => each.name === group));
  for (const group of missing) await session.request('PUT', pathOf(name, 'groups', group), { body: {} });
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof PhxQueueError && error.code === code;
}
