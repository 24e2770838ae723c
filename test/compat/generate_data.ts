/** Runs the servers of a release to produce the data folders of the fixtures. */
import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import protobuf from 'protobufjs';
import { until } from '../support/waiting.js';
import { pack } from './archive.js';
import { Deployment, FIXTURES, preload, type Server, startAll, untilAll } from './deployment.js';
import { FENCES, fixture, item, LAYOUT, lead, type PHASES, sequencedAdd, topicConfig } from './released_data.js';
import { callJson, succeed } from './wire.js';

/**
 * A payload that only makes the log grow, because a Paxos group gets a checkpoint only after 8 MiB of log. It is all
 * zeros, which take no space in the archive.
 */
const FILLER = Buffer.alloc(1024 * 1024);
const FILLERS_PER_GROUP = 9;
/** One key of each Paxos group of the lock servers. */
const FILLER_KEYS = ['filler 0', 'filler 2', 'filler 1'];
const DAY_MS = 86_400_000;
const NO_CURSOR = '18446744073709551615';
const ANY_VERSION = NO_CURSOR;
const FOREVER = NO_CURSOR;

type Phase = (typeof PHASES)[number];

/**
 * Returns the environment for a server whose `Date.now` is shifted to the start of `year`. The fixture needs one
 * delayed item that is overdue and one that is not yet due, on whatever day the tests run. An item can be delayed by a
 * year at most, so the server's clock must be shifted to create them.
 */
function inYear(year: number): object {
  return preload(`const now = Date.now; Date.now = () => now() + ${Date.UTC(year, 0) - Date.now()};`);
}

function encodeItem(text: string): Uint8Array {
  const type = protobuf.Root.fromJSON(fixture('rpc.json')).lookupType('QItem');
  return type.encode(type.fromObject(item(text))).finish();
}

function addDelayed(stores: readonly Server[], text: string, delay_ms: number): Promise<unknown> {
  return succeed(stores, 'Add', { queue_id: 3, delayed_items: [{ item: encodeItem(text), delay_ms }] });
}

/** Fetches `count` items one at a time and acknowledges them durably. */
async function consume(stores: readonly Server[], queue: object, count: number): Promise<void> {
  type Got = { items: unknown[]; prev_cursor_id: string; next_cursor_id: string };
  let cursors: object = { prev_cursor_id: NO_CURSOR, next_cursor_id: NO_CURSOR };
  for (let fetched = 0; fetched < count; fetched += 1) {
    const got = await succeed<Got>(stores, 'Get', { limit: 1, ...queue, ...cursors });
    assert.equal(got.items.length, 1);
    const handled_report = { from_cursor_id: got.prev_cursor_id, handled: 1 };
    cursors = { prev_cursor_id: got.next_cursor_id, next_cursor_id: got.next_cursor_id, handled_report };
  }
  await succeed(stores, 'Get', { limit: 0, durable: true, ...queue, ...cursors });
}

/** Wipes a replica's folder. The replica rejoins as a new member, which changes the membership of every group. */
async function replaceDisk(server: Server | undefined, release: string, env: object): Promise<void> {
  assert(server !== undefined);
  await server.stop();
  await rm(server.data_folder, { recursive: true });
  await startAll([server], release, env);
  await untilAll([server], 'the new member votes', ({ votes }) => votes);
}

async function writeStorePhase(stores: readonly Server[], phase: Phase): Promise<void> {
  const first = phase === 'checkpoint';
  const [master] = stores;
  assert(master !== undefined);
  await lead(stores, master);
  // The second Add repeats a sequence number of the first, so the log holds items that were deduplicated.
  await succeed(stores, 'Add', first ? sequencedAdd(1, 2) : sequencedAdd(3, 4));
  await succeed(stores, 'Add', first ? sequencedAdd(2, 3) : sequencedAdd(4, 5));
  for (const queue_id of [1, 2]) {
    const items = [
      item(`${phase} a`),
      item(`${phase} b`),
      item(`${phase} c, not for group 2`, 0b101),
      item(`${phase} d`),
    ];
    await succeed(stores, 'Add', { queue_id, items });
  }
  await addDelayed(stores, `${phase} delayed`, first ? DAY_MS : 2 * DAY_MS);
  // An entry of FENCES names a queue, a consumer group and a fencing token, so these Gets also make the store record
  // the token.
  await consume(stores, FENCES[first ? 0 : 1] ?? {}, 3);
  await consume(stores, { queue_id: 0, consumer_group_id: 1 }, 2);
  await consume(stores, { queue_id: first ? 1 : 2, consumer_group_id: 2 }, 2);
  await consume(stores, { queue_id: 0, consumer_group_id: 2 }, first ? 3 : 1);
  for (const [index, reason] of ['kept', 'dropped'].entries()) {
    const letter = { queue_id: 1, cursor_id: (first ? 10 : 14) + index, consumer_group_id: 1, pub_id: 1, attempts: 3 };
    await succeed(stores, 'Bury', { letters: [{ reason, item: encodeItem(`${phase} dead`), ...letter }] });
  }
  type Letters = { letters: { letter_id: string; reason: string }[] };
  const { letters } = await succeed<Letters>([master], 'DeadLetters', { limit: 100 });
  await succeed(stores, 'DropDeadLetter', { letter_id: letters.find(({ reason }) => reason === 'dropped')?.letter_id });
  // The queues of a Paxos group share one cursor sequence. Filler items took the cursors 1 to 9 in the Paxos group of
  // queue 0, so that queue starts at cursor 10. Each replay therefore moves one consumer group back to an item of queue
  // 0.
  const replay = first ? { cursor: 11, consumer_group_ids: [2] } : { cursor: 12, consumer_group_ids: [1] };
  const { replayed } = await callJson<{ replayed: unknown[] }>(master, 'Replay', { pub_ids: [1], ...replay });
  assert(replayed.length > 0);
}

/** Waits for a checkpoint of every Paxos group on every replica. */
function checkpointed(replicas: readonly Server[]): Promise<void> {
  return untilAll(replicas, 'all groups have a checkpoint', ({ groups }) =>
    groups.every(({ checkpoint_instance }) => checkpoint_instance > 0),
  );
}

/** Stops the replicas, one of them by SIGKILL, and archives their folders. */
async function archive(deployment: Deployment, replicas: readonly Server[], name: string): Promise<void> {
  await until('all replicas have applied the same log', async () => {
    const statuses = await Promise.all(replicas.map((server) => server.status()));
    return new Set(statuses.map(({ groups }) => groups.map((group) => group.applied_instance).join())).size === 1;
  });
  for (const server of replicas) {
    const { groups } = await server.status();
    assert(
      groups.every((group) => group.first_retained_instance > 1 && group.applied_instance > group.checkpoint_instance),
    );
  }
  await Promise.all(replicas.map((server) => server.stop(server.replica === 2 ? 'SIGKILL' : 'SIGTERM')));
  const folders = replicas.map((server) => server.name);
  await pack(join(deployment.folder, 'data'), folders, join(FIXTURES, name));
}

/** Writes store_folders.json.gz. */
export async function generateStore(release: string): Promise<void> {
  const deployment = await Deployment.prepare(LAYOUT);
  const { stores } = deployment;
  try {
    await startAll(stores, release, inYear(2200));
    await addDelayed(stores, 'due in 2200', DAY_MS);
    await Promise.all(stores.map((server) => server.stop()));
    const past = inYear(2020);
    await startAll(stores, release, past);
    await replaceDisk(stores[2], release, past);
    for (const queue_id of [4, 5]) {
      const filler = { buffer: FILLER, pub_id: 2, consumer_group_ids: 1, meta: { topic_id: 1000, pub_id: 2 } };
      for (let count = 0; count < FILLERS_PER_GROUP; count += 1)
        await succeed(stores, 'Add', { queue_id, items: [filler] });
      await consume(stores, { queue_id, consumer_group_id: 1 }, FILLERS_PER_GROUP);
    }
    await writeStorePhase(stores, 'checkpoint');
    await deployment.write('topicconfig.conf', topicConfig({ store_make_cp_interval_s: 1 }));
    await checkpointed(stores);
    await writeStorePhase(stores, 'log');
    // This replica receives its checkpoint from a peer, and the membership change stays in the log.
    await replaceDisk(stores[0], release, past);
    await untilAll(stores, 'no delayed item is due', ({ delayed_items }) => delayed_items === 3);
    await archive(deployment, stores, 'store_folders.json.gz');
  } finally {
    await deployment.remove();
  }
}

async function writeLockPhase(locks: readonly Server[], phase: Phase): Promise<void> {
  const set = (name: string, value: Buffer, lease_time_ms: string | number = FOREVER): Promise<unknown> =>
    succeed(locks, 'SetString', {
      string_info: { key: `${phase}/${name}`, version: ANY_VERSION, value, lease_time_ms },
    });
  const acquire = async (name: string, version: string, lease_time_ms: number): Promise<string> => {
    const lock_info = { lock_key: `${phase}/${name}`, client_id: `owner of ${name}`, version, lease_time_ms };
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    return (await succeed<{ version: string }>(locks, 'AcquireLock', { lock_info, exact: true })).version;
  };
  for (const name of ['plain', 'overwritten', 'deleted', 'größe']) await set(name, Buffer.from(`${phase} ${name}`));
  await set('binary', Buffer.from([0, 255, 128, 10]));
  // Leases expire by a clock that is kept in the Paxos log and stops while the servers are down. This one-day lease is
  // therefore still valid whenever the tests open the fixture.
  await set('leased', Buffer.from('for a day'), DAY_MS);
  await set('overwritten', Buffer.from('second value'));
  await succeed(locks, 'DeleteString', { string_key_info: { key: `${phase}/deleted`, version: ANY_VERSION } });
  await acquire('held', '0', DAY_MS);
  await acquire('renewed', await acquire('renewed', '0', DAY_MS), 2 * DAY_MS);
  await acquire('released', await acquire('released', '0', DAY_MS), 0);
}

/** Writes lock_folders.json.gz. */
export async function generateLocks(release: string): Promise<void> {
  const deployment = await Deployment.prepare(LAYOUT);
  const { locks } = deployment;
  try {
    await startAll(locks, release);
    await replaceDisk(locks[2], release, {});
    await writeLockPhase(locks, 'checkpoint');
    for (let count = 0; count < FILLERS_PER_GROUP; count += 1) {
      for (const key of FILLER_KEYS) {
        await succeed(locks, 'SetString', {
          string_info: { key, version: ANY_VERSION, value: FILLER, lease_time_ms: 1 },
        });
      }
    }
    await checkpointed(locks);
    await writeLockPhase(locks, 'log');
    await archive(deployment, locks, 'lock_folders.json.gz');
  } finally {
    await deployment.remove();
  }
}
