/** The operator's commands around a disaster. They are all that the manual asks for. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { Run } from '../../support/processes.js';
import type { Action, Operator } from './operator.js';
import type { Turn } from './phases.js';
import type { Order } from './services/commands.js';

const ORDERS_DURING_BACKUP_MAX = 8;

/** What happens at each turn of a drill's course. */
export const TURNS: Readonly<Record<Turn, Action['run']>> = { backup, loss, restore, resume };

async function backup(operator: Operator): Promise<void> {
  const { shop, random } = operator;
  await rm(backupOf(operator), { force: true });
  shop.backup_ms = Date.now();
  let is_running = true;
  const command = phxqueue('backup', 'create', backupOf(operator), '--url', shop.cluster.url).finally(() => {
    is_running = false;
  });
  const orderMeanwhile = async (): Promise<void> => {
    for (let count = 0; count < ORDERS_DURING_BACKUP_MAX && is_running; count += 1) {
      await operator.newCustomer('during-backup').place();
      await delay(80);
    }
  };
  await Promise.all([command, random.chance(0.3) && orderMeanwhile()]);
}

async function loss({ shop }: Operator): Promise<void> {
  await Promise.all(shop.cluster.nodes.map((node) => node.kill()));
  for (const { data } of shop.cluster.nodes) await rm(data, { recursive: true });
}

async function restore(operator: Operator): Promise<void> {
  const { shop } = operator;
  const { nodes } = shop.cluster;
  const peers = nodes.map(({ address }) => address).join();
  const restoreNode = (index: number, ...flags: string[]): Promise<string> => {
    const { data, address } = shop.cluster.node(index);
    const members = nodes.length === 1 ? [] : ['--peers', peers, '--self', address];
    return phxqueue('backup', 'restore', backupOf(operator), '--data', data, '--hold', ...members, ...flags);
  };
  const [, cluster_id = ''] = /--cluster-id (\w+)/.exec(await restoreNode(0)) ?? [];
  await Promise.all(nodes.slice(1).map((_, index) => restoreNode(index + 1, '--cluster-id', cluster_id)));
  await Promise.all(nodes.map((node) => node.start().ready()));
  await shop.declareAddedQueues();
}

/** A relay that a story has stopped comes back only while the command waits for it. */
async function resume({ shop, random }: Operator): Promise<void> {
  const { undone_in_lost_time, listed } = shop.aftermath;
  for (const subject of await shop.undoneSince(shop.backup_ms)) undone_in_lost_time.add(subject);
  const relay = delay(random.integer(0, 1_000)).then(() => shop.startRelay());
  const command = new Run(PHXQUEUE, ['backup', 'resume', '--json', '--url', shop.cluster.url]).succeeded();
  const [{ stdout }] = await Promise.all([command, relay]);
  const { workflows, messages }: Record<'workflows' | 'messages', { queue: string; id: string }[]> = JSON.parse(stdout);
  const parcels = [...workflows, ...messages].filter(({ queue }) => queue === 'parcels');
  shop.listed_parcels = await Promise.all(parcels.map(({ queue, id }) => shop.client.queue<Order>(queue).get(id)));
  for (const { body } of shop.listed_parcels) if (undone_in_lost_time.has(body.id)) listed.add(body.id);
}

function backupOf({ shop }: Operator): string {
  return join(shop.cluster.folder, 'latest.backup');
}

async function phxqueue(...args: string[]): Promise<string> {
  const { stdout, stderr } = await new Run(PHXQUEUE, args).succeeded();
  return stdout + stderr;
}
