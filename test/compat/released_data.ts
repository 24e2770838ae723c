/** Describes the data folders that release 0.1.0 wrote, and reads their contents through running servers. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../support/waiting.js';
import { unpack } from './archive.js';
import { type Deployment, FIXTURES, type Layout, type Server, TOPIC_ID, untilAll } from './deployment.js';
import { call, callJson, callMaster, succeed } from './wire.js';

/** Queues 0 and 2 are in Paxos group 0, queues 1 and 3 in group 1. Queue 3 holds only delayed items. */
export const QUEUES = [0, 1, 2, 3];
/** Consumer group 3 never acknowledges, so it still sees every item. */
export const CONSUMER_GROUPS = [1, 2, 3];
/** The fencing tokens that the store has recorded. One is in the checkpoint, the other in the log after it. */
export const FENCES = [
  { queue_id: 1, consumer_group_id: 1, fence_token: 7 },
  { queue_id: 2, consumer_group_id: 1, fence_token: 9 },
];
/** The idempotent producer of queue 0. Its sequence numbers 1 to 3 are in the checkpoint, 4 and 5 in the log. */
export const PRODUCER_ID = '81985529216486895';
/** Keys on the lock servers. Each is written once in each of the `PHASES`, with the phase as a prefix. */
export const VALUE_KEYS = ['plain', 'binary', 'leased', 'overwritten', 'deleted', 'größe'];
export const LOCK_KEYS = ['held', 'renewed', 'released'];
/** generate_data.ts writes the same kinds of state before the checkpoint and after it. */
export const PHASES = ['checkpoint', 'log'] as const;

/** Contents of topicconfig.conf. Pub 2 only carries large items that grow the log until a checkpoint is due. */
export function topicConfig(overrides: object = {}): object {
  return {
    topic: {
      topic_id: TOPIC_ID,
      handle_ids: [1, 2],
      store_paxos_master_lease: 1_500,
      store_paxos_propose_timeout_ms: 60_000,
      store_paxos_propose_wait_time_threshold_ms: 0,
      store_paxos_hold_log_count: 2,
      store_make_cp_interval_s: 3_600,
      store_adjust_master_rate_time_interval_s: 3_600,
      lock_paxos_master_lease: 1_500,
      lock_paxos_propose_timeout_ms: 60_000,
      lock_paxos_nr_hold_log: 2,
      scheduler_get_scale_interval_s: 1,
      store_get_loop_max_time_ms: 60_000,
      ...overrides,
    },
    queue_infos: [
      { queue_info_id: 1, ranges: ['0-3'] },
      { queue_info_id: 2, ranges: ['4-5'] },
    ],
    pubs: [
      { pub_id: 1, consumer_group_ids: CONSUMER_GROUPS, queue_info_ids: [1] },
      { pub_id: 2, consumer_group_ids: [1], queue_info_ids: [2] },
    ],
    consumer_groups: CONSUMER_GROUPS.map((consumer_group_id) => ({ consumer_group_id, skip_lock: 1 })),
  };
}

/** The layout of the deployment that wrote the released data folders. */
export const LAYOUT: Layout = {
  store_groups: 2,
  lock_groups: 3,
  schedulers: 0,
  consumers: 0,
  engine: 'auto',
  topic_config: topicConfig(),
};

/** Parses a JSON file of the fixtures. */
export function fixture<T>(name: string): T {
  return JSON.parse(readFileSync(join(FIXTURES, name), 'utf8'));
}

/** Puts the released data folders of all three replicas into a deployment. */
export function restore(
  deployment: Deployment,
  kind: 'store' | 'lock',
  folder = join(deployment.folder, 'data'),
): Promise<void> {
  return unpack(join(FIXTURES, `${kind}_folders.json.gz`), folder);
}

/** A QItem of pub 1 with every field that a producer sets. */
export function item(text: string, consumer_group_ids = 0b111): object {
  const shared = { pub_id: 1, consumer_group_ids, atime: 1_577_836_800, atime_ms: 250 };
  const user_cookies = { cookies: [{ key: 'trace', val: Buffer.from([0, 255]) }] };
  const meta = { topic_id: TOPIC_ID, handle_id: 2, uin: '18446744073709551614', client_id: 'shop', user_cookies };
  return { buffer: Buffer.from(text), meta: { ...meta, ...shared }, ...shared };
}

/** An Add to queue 0 with the sequence numbers `first` to `last` of the idempotent producer. */
export function sequencedAdd(first: number, last: number): object {
  const items = Array.from({ length: last - first + 1 }, (_, index) => item(`sequence ${first + index}`));
  return { queue_id: 0, items, producer_id: PRODUCER_ID, sequence_runs: [{ first, items: items.length }] };
}

/** Makes one replica the master of all Paxos groups of the store. */
export async function lead(stores: readonly Server[], master: Server): Promise<void> {
  await until(`${master.name} leads`, async () => {
    // HandOver transfers leadership to the replica whose number is `place`.
    for (const other of stores) if (other !== master) await call(other, 'HandOver', { place: master.replica });
    return (await master.status()).groups.every((group) => group.master === master.replica);
  });
}

interface Item {
  readonly cursor_id: string;
  readonly buffer: string;
}

/** The state of the store, as one replica serves it. */
export interface StoreContents {
  /** By queue and consumer group: the cursor and text of each item that is not acknowledged. */
  readonly pending: Record<string, string[]>;
  /** By queue: every stored item, with all its fields. */
  readonly items: unknown[];
  readonly cursors: unknown;
  readonly dead_letters: unknown[];
  readonly replays: unknown;
  readonly reconciliation: unknown[];
  readonly members: unknown;
}

/** Makes a replica the master and reads the store's state from it, without changing that state. */
export async function readStore(stores: readonly Server[], master: Server): Promise<StoreContents> {
  await untilAll(stores, 'the delayed items that are due are in their queue', (status) => status.delayed_items === 1);
  await lead(stores, master);
  const read = async (method: string, queue_id: number, consumer_group_id: number): Promise<Item[]> => {
    const fence = FENCES.find((each) => each.queue_id === queue_id && each.consumer_group_id === consumer_group_id);
    // A Get with `random` set starts at the acknowledged cursor and moves no cursor. Peek starts at the oldest item.
    const request = { queue_id, consumer_group_id, limit: 100, random: true, ...fence };
    return (await succeed<{ items: Item[] }>([master], method, request)).items;
  };
  const items: unknown[] = [];
  const pending: Record<string, string[]> = {};
  const reconciliation: unknown[] = [];
  for (const queue_id of QUEUES) {
    for (const group of CONSUMER_GROUPS) {
      pending[`queue ${queue_id}, group ${group}`] = (await read('Get', queue_id, group)).map(
        ({ cursor_id, buffer }) => `${cursor_id}: ${Buffer.from(buffer, 'base64')}`,
      );
    }
    items.push(await read('Peek', queue_id, 3));
    const { clean, queue } = await callJson<{ clean: boolean; queue: unknown }>(master, 'Reconcile', queue_id);
    reconciliation.push({ clean, queue });
  }
  const letters = async (fields: object): Promise<{ letter_id: string }[]> =>
    (await succeed<{ letters: { letter_id: string }[] }>([master], 'DeadLetters', { limit: 100, ...fields })).letters;
  const dead_letters: unknown[] = [];
  for (const { letter_id } of await letters({})) dead_letters.push(...(await letters({ letter_id })));
  const { groups } = await succeed<{ groups: { members: unknown }[] }>([master], 'Members', {});
  const cursors = (await master.status()).queues?.map(({ queue, last_cursor, consumer_groups }) => {
    const acknowledged = consumer_groups.map(
      ({ consumer_group, replicated }) => `group ${consumer_group}: ${replicated}`,
    );
    return { queue, last_cursor, acknowledged };
  });
  return {
    pending,
    items,
    cursors,
    dead_letters,
    replays: (await callJson<{ progress: unknown }>(master, 'Replay', {})).progress,
    reconciliation,
    members: groups.map(({ members }) => members),
  };
}

/** By key: the record of a value or lock, or the return code if there is none. */
export type LockContents = Record<string, number | Record<string, string>>;

/** Reads every key that generate_data.ts wrote to the lock servers. */
export async function readLocks(locks: readonly Server[]): Promise<LockContents> {
  const contents: LockContents = {};
  type Found = Partial<Record<'string_info' | 'lock_info', Record<string, string>>>;
  for (const phase of PHASES) {
    for (const name of [...VALUE_KEYS, ...LOCK_KEYS]) {
      const key = `${phase}/${name}`;
      const method = LOCK_KEYS.includes(name) ? 'GetLockInfo' : 'GetString';
      const { result, body } = await callMaster<Found>(locks, method, { key, lock_key: key });
      contents[key] = body.string_info ?? body.lock_info ?? result;
    }
  }
  return contents;
}
