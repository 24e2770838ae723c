import type { QueueEntry } from '../../../protocol/messages.js';
import { GroupDurations } from '../../delivery/timings.js';
import type { Partition } from '../../queue/partition.js';
import type { QueueContext } from '../context.js';
import { Usage, usageOf } from './usage.js';

/** The memory of one queue's partitions in this store. */
export class Account {
  readonly queue_uid: number;
  readonly name: string;
  readonly usage = new Usage();
  readonly partitions = new Map<Partition, Usage>();
  /** By group id. They are kept here, because a histogram must not fall when one of the partitions leaves. */
  readonly durations = new Map<number, GroupDurations>();
  /** Whether the queue has reached its quota, and has not clearly shrunk since. */
  is_full = false;

  constructor({ queue_uid, name }: QueueEntry) {
    this.queue_uid = queue_uid;
    this.name = name;
  }
}

/** The memory of each queue. Applying a command only marks its partition, which `update` then estimates again. */
export class Accounts {
  readonly total = new Usage();
  /** By queue uid. */
  readonly queues = new Map<number, Account>();
  /** The partitions that have a `history_cut`. */
  readonly with_history_cut = new Set<Partition>();
  readonly #context: QueueContext;
  readonly #changed = new Set<Partition>();

  constructor(context: QueueContext) {
    this.#context = context;
  }

  /** Notes a command. `partition` is undefined if the command has deleted it. */
  applied(queue_uid: number, partition: Partition | undefined): void {
    if (partition !== undefined) this.#changed.add(partition);
    else for (const each of this.queues.get(queue_uid)?.partitions.keys() ?? []) this.#changed.add(each);
  }

  /** Notes that a checkpoint has replaced the partitions of a Paxos group. */
  restored(paxos_group: number): void {
    for (const { partitions } of this.queues.values()) {
      for (const each of partitions.keys())
        if (this.#context.paxosGroupOf(each) === paxos_group) this.#changed.add(each);
    }
    for (const each of this.#context.state(paxos_group).values()) this.#changed.add(each);
  }

  /** Brings `total` and `queues` up to date. */
  update(): void {
    for (const partition of this.#changed) {
      const { queue_uid } = partition.queue;
      const account = this.queues.get(queue_uid) ?? new Account(partition.queue);
      this.#add(account, account.partitions.get(partition), -1);
      if (this.#context.find({ queue_uid, queue_id: partition.queue_id }) === partition) {
        const usage = usageOf(partition);
        account.partitions.set(partition, usage);
        this.#add(account, usage, 1);
      } else account.partitions.delete(partition);
      if (partition.history_cut !== null && account.partitions.has(partition)) this.with_history_cut.add(partition);
      else this.with_history_cut.delete(partition);
      if (account.partitions.size > 0) this.queues.set(queue_uid, account);
      else this.queues.delete(queue_uid);
    }
    this.#changed.clear();
  }

  /** Returns the durations of a group. */
  durationsOf(queue_uid: number, group_id: number): GroupDurations {
    this.update();
    const account = this.queues.get(queue_uid);
    if (account === undefined) return new GroupDurations();
    const durations = account.durations.get(group_id) ?? new GroupDurations();
    // Only this call adds groups, so it also forgets the deleted ones.
    const partitions = [...account.partitions.keys()];
    for (const id of account.durations.keys()) {
      if (!partitions.some(({ groups }) => groups.has(id))) account.durations.delete(id);
    }
    account.durations.set(group_id, durations);
    return durations;
  }

  #add(account: Account, usage: Usage | undefined, sign: number): void {
    if (usage === undefined) return;
    account.usage.merge(usage, sign);
    this.total.merge(usage, sign);
  }
}
