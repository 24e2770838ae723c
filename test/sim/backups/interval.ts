/** What has happened to the messages of one Paxos group between the beginning and the end of a mark. */
import type { Mark, MarkedGroup } from '../../../src/ts/backup/mark.js';
import { DedupMode } from '../../../src/ts/common/queue_api/message_fields.js';
import type { Command } from '../../../src/ts/paxos/replicated_log.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { TwoCutMachine } from '../../../src/ts/store/host/backup/two_cuts.js';
import { CommandKind, decodeCommand } from '../../../src/ts/store/host/state/command.js';
import type { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import type { Partition } from '../../../src/ts/store/queue/partition.js';
import type { ChosenLog } from './chosen_log.js';

/** An unfinished message of a consumer group, a dead letter, or a delayed message. */
export interface Job {
  /** Undefined for a delayed message, which belongs to no consumer group yet. */
  readonly group_id: number | undefined;
  readonly is_aborted: boolean;
}

/** Returns the jobs of a partition, by names that neither a move nor a restore changes. */
export function jobsOf({ queue, index, groups, delayed }: Partition): Map<string, Job> {
  const jobs = new Map<string, Job>();
  const place = `${queue.name}/${index} (${queue.queue_uid})`;
  for (const { id } of delayed.table.from(0))
    jobs.set(`delayed message ${id} of ${place}`, { group_id: undefined, is_aborted: false });
  for (const [group_id, group] of groups) {
    const add = (kind: string, id: number): unknown =>
      jobs.set(`${kind} ${id}@${group_id} of ${place}`, { group_id, is_aborted: group.isAbortRequested(id) });
    for (const { ref } of group.unsettled.values()) add('message', ref.id);
    for (const refs of group.backlogFrom(0)) for (const { id } of refs) add('message', id);
    for (const { id } of group.dead.from(0)) add('dead letter', id);
  }
  return jobs;
}

/** Replays the commands of that time one by one. */
export class Interval {
  /** The state with all that was acknowledged before the mark began. */
  readonly before: StoreStateMachine;
  /** The state with all that was applied when the mark ended. */
  readonly after: StoreStateMachine;
  /** The jobs that were unfinished at some time. */
  readonly unfinished = new Set<string>();
  /** The jobs that a command has finished or aborted. The deletion of a queue or of a consumer group does not count. */
  readonly finished = new Set<string>();
  /** The queues that got a send with the mode `replace`. After a restore, it may also replace a leased message. */
  readonly replacing = new Set<number>();
  /** The snapshot that a backup file with the mark's cuts gives. Null if a cut lies outside the interval. */
  readonly from_file: Buffer | null = null;
  readonly #log: ChosenLog;

  constructor(log: ChosenLog, { began_ms, ended_ms }: Mark, { first_cut, second_cut }: MarkedGroup) {
    const [start, end] = [log.acknowledgedBefore(began_ms), log.appliedBy(ended_ms)];
    this.#log = log;
    this.before = log.stateAt(start);
    this.after = end === start ? this.before : log.stateAt(start);
    for (const partition of this.before.features(log.group).partitions.values()) this.#note(jobsOf(partition));
    let file: StoreStateMachine | undefined;
    for (let instance = start; instance <= end; instance += 1) {
      if (instance > start) for (const command of log.commandsAt(instance)) this.#apply(instance, command);
      file?.apply(log.group, instance, log.commandsAt(instance));
      if (instance === first_cut.instance) file = log.copy(this.after, new TwoCutMachine(log.groups, instance));
      if (instance === second_cut.instance && file) this.from_file = Buffer.concat(file.snapshot(log.group));
    }
  }

  #note(jobs: ReadonlyMap<string, Job>): void {
    for (const [name, { is_aborted }] of jobs) {
      this.unfinished.add(name);
      if (!is_aborted) continue;
      // A restore ends an aborted message that was in flight, or makes it the dead letter `history_lost`.
      this.finished.add(name);
      this.unfinished.add(name.replace(/^message/, 'dead letter'));
    }
  }

  #apply(instance: number, command: Command): void {
    const { group } = this.#log;
    const decoded = decodeCommand(command.bytes);
    const content = decoded.kind === CommandKind.partition ? decode('PartitionCommand', decoded.body) : undefined;
    const find = (): Partition | undefined =>
      content && this.after.features(group).partitions.find(content.queue_uid, content.queue_id);
    const was = find();
    const earlier = was === undefined ? [] : jobsOf(was);
    this.after.apply(group, instance, [command]);
    const partition = find();
    if (partition === undefined) return;
    if (content?.send?.messages.some(({ dedup_mode }) => dedup_mode === DedupMode.replace))
      this.replacing.add(content.queue_uid);
    const jobs = jobsOf(partition);
    this.#note(jobs);
    for (const [name, { group_id }] of earlier)
      if (!jobs.has(name) && (group_id === undefined || partition.groups.has(group_id))) this.finished.add(name);
  }
}
