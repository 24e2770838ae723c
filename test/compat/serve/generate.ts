/**
 * Writes test/fixtures/release_0_2_0 with a built checkout of that release:
 * `node dist/test/compat/serve/generate.js RELEASE_FOLDER`.
 */
import assert from 'node:assert/strict';
import { rm, writeFile } from 'node:fs/promises';
import { basename, resolve } from 'node:path';
import { until } from '../../support/waiting.js';
import { pack } from '../archive.js';
import {
  ADMIN_SECRET,
  type Api,
  type Contents,
  FILES,
  FixtureCluster,
  type Message,
  OPENED_AT_MS,
  type RecordedSend,
  secretOf,
  WRITTEN_AT_MS,
} from './released_cluster.js';

const YEAR_MS = 365 * 86_400_000;
const SETTINGS = { lease_ms: 12 * 3_600_000, dedup_window_ms: YEAR_MS, history_ms: YEAR_MS };

const sends: RecordedSend[] = [];
const receipts: Record<string, string> = {};

async function send(api: Api, queue: string, request: Record<string, unknown>): Promise<RecordedSend> {
  const { results } = await api.call<{ results: { id: string }[] }>('POST', `queues/${queue}/messages`, request);
  const ids = results.map(({ id }) => id);
  assert.ok(ids.every(Boolean), JSON.stringify(results));
  return { queue, request, ids };
}

/** Sends a message whose key and dedup id are its body, and leases it to the group `billing`. */
async function lease(api: Api, queue: string, body: string): Promise<Message> {
  sends.push(await send(api, queue, { messages: [{ body, key: body, dedup_id: body }] }));
  const [message, ...others] = await api.receive(queue, 'billing');
  assert.ok(message?.body === body && others.length === 0);
  return message;
}

async function settle(api: Api, queue: string, action: string, { receipt }: Message, fields = {}): Promise<void> {
  const reply = await api.call('POST', `queues/${queue}/${action}`, { receipts: [receipt], ...fields });
  assert.deepEqual(reply, { results: [{ ok: true }] });
}

/** Creates a queue with a message in each state. Each body names the state in the group `billing`. */
async function writeStates(api: Api, queue: string): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, groups: ['billing', 'audit'], tags: { team: 'payments' } });
  await api.call('PUT', `queues/${queue}/groups/audit`, { max_attempts: 9 });
  await api.call('POST', `queues/${queue}/groups/audit/pause`);
  await settle(api, queue, 'ack', await lease(api, queue, 'history'));
  receipts[queue] = (await lease(api, queue, 'in flight')).receipt;
  await send(api, queue, { messages: [{ body: 'blocked', key: 'in flight' }] });
  await settle(api, queue, 'nack', await lease(api, queue, 'backoff'), { delay_ms: YEAR_MS, reason: 'try later' });
  await settle(api, queue, 'nack', await lease(api, queue, 'dead'), { dead: true, reason: 'card declined' });
  const redriven = await lease(api, queue, 'redriven');
  await settle(api, queue, 'nack', redriven, { dead: true, reason: 'bank offline' });
  await api.call('POST', `queues/${queue}/dead-letters/redrive`, { group: 'billing', ids: [redriven.id] });
  const ready = { body: 'ready', headers: { currency: '€' }, headers_base64: { signature: '/wD+' } };
  await send(api, queue, { messages: [ready, { body: 'delayed', delay_ms: YEAR_MS }] });
}

async function writeForwarded(api: Api, queue: string, target: string): Promise<void> {
  await api.call('PUT', `queues/${target}`, SETTINGS);
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, groups: ['billing'], dead_letter_queue: target });
  await settle(api, queue, 'nack', await lease(api, queue, 'forwarded'), { dead: true, reason: 'account closed' });
  const hasMoved = async (): Promise<boolean> =>
    (await api.call<{ dead: number }>('GET', `queues/${queue}/groups/billing`)).dead === 0;
  await until('the dead letter has moved', hasMoved);
}

async function writePartitions(api: Api, queue: string): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, partitions: 4 });
  const messages = Array.from({ length: 12 }, (_, index) => ({
    key: `account-${index % 6}`,
    dedup_id: String(index),
    body_base64: Buffer.of(0xff, index).toString('base64'),
  }));
  sends.push(await send(api, queue, { messages }));
}

async function writeAll(api: Api, place: string): Promise<void> {
  await writeStates(api, place);
  await writeForwarded(api, `${place}-source`, `${place}-failed`);
  await writePartitions(api, `${place}-partitions`);
  for (const name of [place, `${place}-revoked`]) {
    const key = { name, secret: secretOf(name), grants: [{ right: 'receive', queues: place }] };
    const { id } = await api.call<{ id: string }>('POST', 'keys', key);
    if (name !== place) await api.call('DELETE', `keys/${id}`);
  }
}

async function writeFolders(program: string): Promise<unknown> {
  const fixture = await FixtureCluster.create(program, 3, WRITTEN_AT_MS, ['checkpoint_signal.js']);
  const { api, cluster } = fixture;
  try {
    await fixture.start(ADMIN_SECRET);
    await writeAll(api, 'checkpoint');
    for (const node of cluster.nodes) node.signal('SIGUSR2');
    for (const node of cluster.nodes) assert.equal(await node.logged(/^checkpoints:/), 'checkpoints: all');
    await writeAll(api, 'log');
    await send(api, 'checkpoint-partitions', { messages: [{ key: 'account-0', body: 'after the checkpoint' }] });
    await rm(FILES.backup, { force: true });
    await fixture.run('backup', 'create', FILES.backup);
    const everything = await api.everything();
    await Promise.all(cluster.nodes.map((node) => node.stop()));
    const folders = cluster.nodes.map(({ data }) => basename(data));
    await pack(cluster.folder, folders, FILES.folders);
    return everything;
  } finally {
    await cluster.close();
  }
}

async function readRestored(program: string): Promise<unknown> {
  const fixture = await FixtureCluster.create(program, 1, OPENED_AT_MS);
  try {
    await fixture.restore();
    await fixture.start();
    const haveEnded = async (): Promise<boolean> =>
      !/"in_flight":[1-9]/.test(JSON.stringify(await fixture.api.everything()));
    await until('the leases have ended', haveEnded);
    return await fixture.api.everything();
  } finally {
    await fixture.cluster.close();
  }
}

const [release] = process.argv.slice(2);
assert.ok(release, 'usage: generate.js RELEASE_FOLDER');
const program = resolve(release, 'bin', 'phxqueue');
const contents: Contents = {
  folders: await writeFolders(program),
  restored: await readRestored(program),
  sends,
  receipts,
};
await writeFile(FILES.contents, `${JSON.stringify(contents)}\n`);
