/** Ways to set up and observe the master of ../fixture.ts. */
import type { ExecutionContext } from 'ava';
import { decode, type Init, type PartitionCommand, type Settlement } from '../../../../../src/ts/protocol/messages.js';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { MASTER_LIMITS, type MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../../src/ts/store/host/named_queues.js';
import { CommandKind, decodeCommand } from '../../../../../src/ts/store/host/state/command.js';
import type { NewQueueSettings } from '../../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type { VirtualStore } from '../../../../support/virtual_store.js';
import { startMaster } from '../fixture.js';

export type Master = Awaited<ReturnType<typeof startMaster>>;

/** Matches the refusal of a replica that is not the master. */
export const NO_MASTER = { message: /NO_MASTER$/ };
/** Matches the refusal of a log that is overloaded. */
export const BUSY_LOG = { message: /PROPOSE_FAST_REJECT$/ };

/** Like `startMaster`, with some other limits. */
export async function startWithLimits(t: ExecutionContext, limits: Partial<MasterLimits>, settings?: NewQueueSettings) {
  const master = await startMaster(t, settings);
  master.cluster.createQueues = (_, options) =>
    new NamedQueues({ limits: { ...MASTER_LIMITS, ...limits }, ...options });
  master.store.restart();
  return master;
}

/** Returns a list that collects the partition commands that a store proposes from now on, apart from ticks. */
export function recordCommands({ log }: VirtualStore): PartitionCommand[] {
  const commands: PartitionCommand[] = [];
  const propose = log.propose.bind(log);
  log.propose = (paxos_group, parts, level) => {
    const command = decodeCommand(Buffer.concat(parts));
    const fields = command.kind === CommandKind.partition ? decode('PartitionCommand', command.body) : undefined;
    if (fields !== undefined && fields.tick === undefined) commands.push(fields);
    return propose(paxos_group, parts, level);
  };
  return commands;
}

/** Settles one lease of the first partition and group. Both ids and lease numbers count from 1. */
export function settle(
  { call }: Master,
  action: keyof typeof SettleAction,
  [id, lease]: readonly [id: number, lease: number],
  fields: Init<Settlement> = {},
) {
  return call('Settle', { settlement: { action: SettleAction[action], ids: [id], leases: [lease], ...fields } });
}

/** Gives the store a pub whose cursor group 1 reads the queues with these numbers. */
export function addPub({ cluster }: Master, name: string, queue_ids: readonly number[] = [0]): void {
  const partitions = queue_ids.map((queue_id) => ({ store_id: 1, queue_id }));
  cluster.pubs = [...cluster.pubs, { pub_id: cluster.pubs.length + 1, name, consumer_group_ids: [1], partitions }];
}
