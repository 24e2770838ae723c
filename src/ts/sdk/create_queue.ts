/** `Client.createQueue`, which any number of processes may call at the same time. */

import { asChoice, asNumber } from '../common/options/option_values.js';
import { OVERRIDABLE_SETTINGS } from '../common/queue_api/queue_settings.js';
import { describeValue } from '../common/text/describe.js';
import { Backoff } from '../common/time/backoff.js';
import { argumentError, PhxQueueError } from './errors.js';
import type { Session } from './session.js';
import type { NewQueueSettings } from './settings.js';
import { settingsRequest } from './settings_options.js';
import { RETRY_BACKOFF } from './transport/request.js';
import { pause } from './waiting.js';
import { pathOf } from './wire.js';

const IF_EXISTS: readonly string[] = ['fail', 'keep', 'update'];
/** How often a call starts over, which takes about 30 s in all. */
const RESTARTS_MAX = 28;

/** A queue or a group in the form of the HTTP API. */
type Json = Readonly<Record<string, unknown>> & { readonly name: string };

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
export async function createQueue(session: Session, name: string, options: object): Promise<void> {
  const { if_exists, codec: _codec, schema: _schema, groups, stores, ...changes } = settingsRequest(options, 'queue');
  const ifExists = asChoice(if_exists, IF_EXISTS) ?? 'fail';
  if (!IF_EXISTS.some((each) => each === ifExists)) {
    throw argumentError(`ifExists must be 'fail', 'keep' or 'update', not ${describeValue(ifExists)}`);
  }
  const body = { ...changes, groups: listOf(groups, (group) => group), stores: listOf(stores, asNumber) };
  const backoff = new Backoff(RETRY_BACKOFF);
  for (let restarts = 0; ; restarts += 1) {
    try {
      // The server creates or compares in one step, so no other process can come between the two.
      return void (await session.request('PUT', pathOf(name), { body }));
    } catch (error) {
      if (ifExists === 'fail' || !hasCode(error, 'queue_exists')) throw error;
    }
    try {
      return void (await (ifExists === 'keep'
        ? session.request('GET', pathOf(name))
        : update(session, name, changes, body.groups)));
    } catch (error) {
      if (restarts === RESTARTS_MAX || !hasCode(error, 'queue_not_found')) throw error;
    }
    // Another process is still creating the queue, or has deleted it meanwhile.
    await pause(backoff.next());
  }
}

/** The server has accepted the form of `groups`. */
async function update(session: Session, name: string, body: object, groups: unknown = []): Promise<void> {
  const queue = await session.request<Json & { groups: Json[] }>('PATCH', pathOf(name), { body });
  for (const given of groups as (string | Json)[]) {
    const group: Json = typeof given === 'string' ? { name: given } : given;
    // Creating a group that exists would remove the settings that it overrides.
    if (queue.groups.some((each) => each.name === group.name)) continue;
    // A group of a `QueueInfo` has all settings in effect, and overrides those that differ from the queue's.
    const overridden = OVERRIDABLE_SETTINGS.filter((setting) => group[setting.name] !== queue[setting.name]);
    const overrides = Object.fromEntries(overridden.map((setting) => [setting.name, group[setting.name]]));
    await session.request('PUT', pathOf(name, 'groups', group.name), { body: overrides });
  }
}

/** Converts a collection, such as a `Set`, to an array. The server refuses any other value. */
function listOf(value: unknown, convert: (element: unknown) => unknown): unknown {
  const is_list = typeof value === 'object' && value !== null && Symbol.iterator in value;
  return is_list ? Array.from(value as Iterable<unknown>, convert) : (value ?? undefined);
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof PhxQueueError && error.code === code;
}
