/** A copy of what a partition says about its messages. The rules compare the copies before and after each command. */

import type { QueueMessage } from '../../../../src/ts/protocol/messages.js';
import { renewalOf } from '../../../../src/ts/store/features/identities/state/identities.js';
import {
  type MessageStatus,
  statusOf,
  statusOfDeadLetter,
} from '../../../../src/ts/store/features/results/state/status.js';
import type { Entry, Signal } from '../../../../src/ts/store/features/workflows/state/journal_rows.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import type { LeaseGroup } from '../../../../src/ts/store/queue/lease_group.js';
import { hasLostHistory, isLostLetter } from '../../../../src/ts/store/queue/lost_history.js';
import type { Partition } from '../../../../src/ts/store/queue/partition.js';
import type { MessageRef } from '../../../../src/ts/store/queue/tables/message_ref.js';

/** A message as it was stored. Its label tells it from all others, except from a repetition of its send. */
export interface Content extends QueueMessage {
  readonly label: string;
  readonly is_run: boolean;
  /** The digest of its `dedup_id` if it has the mode `replace`, and otherwise empty. */
  readonly series: string;
  /** The digest of its `dedup_id` if it was stored with `pending` or `replace`, and otherwise empty. */
  readonly unique: string;
}

/** One message in one group. */
export interface Job {
  /** Such as "jobs/0#7@1": the queue, the partition, the id and the group. */
  readonly name: string;
  readonly partition: Partition;
  readonly group: LeaseGroup;
  readonly id: number;
  readonly content: Content;
  /** Undefined if only a journal is left. */
  readonly status: MessageStatus | undefined;
  /** Whether the group has yet to settle it. */
  readonly is_open: boolean;
  readonly is_due: boolean;
  /** Whether the group has taken it from the backlog. */
  readonly is_taken: boolean;
  readonly is_aborted: boolean;
  /** Whether its abort has made it the dead letter `history_lost`. It counts as aborted. */
  readonly is_lost: boolean;
  /** Whether it is a dead letter with an abort, which a redrive completes. One that has moved may have no status. */
  readonly is_marked: boolean;
  /** The references that the group has yet to settle. A redrive and a replay add one each. */
  readonly copies: readonly MessageRef[];
  /** The reference that a replay would deliver. */
  readonly original: MessageRef | undefined;
  readonly dead_letters: number;
  /** Whether one of its dead letters is listed as blocking its key. */
  readonly blocks_key: boolean;
  /** The number of its last lease while an ack may still use that, and otherwise 0. */
  readonly lease: number;
  readonly journal: readonly (Entry | Signal)[];
  /** A replay replaces a journal by one with another number. It is 0 without a journal. */
  readonly journal_number: number;
  readonly unfinished_children: number;
  readonly renewal: number;
  /** Whether it was sent with `stable_keys`, or has been renewed. */
  readonly is_stable: boolean;
}

/** The jobs of a partition, by name. */
export type View = ReadonlyMap<string, Job>;

/** The name of a partition, which a move does not change. */
export function placeOf({ queue, index }: Partition): string {
  return `${queue.name}/${index}`;
}

/** The name of a message in all groups. */
export function messageOf({ partition, id }: Pick<Job, 'partition' | 'id'>): string {
  return `${placeOf(partition)}#${id}`;
}

/** Whether two jobs of a view must keep their order. */
export function shareKey({ group, content }: Job, other: Job): boolean {
  const { key, tenant } = other.content;
  return group === other.group && key !== '' && key === content.key && tenant === content.tenant;
}

/** Copies the state of a partition. Its leases and backoffs have their `due_ms` by the clock of the Paxos group. */
export function viewOf(partition: Partition, contents: ReadonlyMap<string, Content>): View {
  const view = new Map<string, Job>();
  const [ready, delayed] = [byId(partition.messages.from(0)), byId(partition.delayed.table.from(0))];
  for (const [group_id, group] of partition.groups) {
    const { unsettled } = group;
    const workflows = workflowsOf(group);
    const rows = workflows?.journals.entries;
    const dead = byId(group.dead.from(0));
    const open = byId([
      ...Array.from(unsettled.values(), ({ ref }) => ref),
      ...group.backlogFrom(0).flatMap((refs) => [...refs]),
    ]);
    const with_journal = Array.from(workflows?.journals.by_group.get(group_id)?.range(0) ?? [], ({ key }) => key);
    for (const id of new Set([...ready.keys(), ...delayed.keys(), ...dead.keys(), ...open.keys(), ...with_journal])) {
      const message = messageOf({ partition, id });
      const [name, content] = [`${message}@${group_id}`, contents.get(message)];
      if (content === undefined) throw new Error(`no send has stored ${message}`);
      const refs = { delayed: delayed.get(id)?.[0], shared: ready.get(id) ?? [] };
      const status = statusOf(partition, group, id, refs, dead.get(id)?.at(-1), { clock_ms: 0, wall_ms: 0 });
      const [journal, parent] = [workflows?.journals.get(group, id), workflows?.parentOf(group, id)];
      // If another group still waits for a delayed message, its dead letter appears only when it is due.
      const will_be_lost = refs.delayed !== undefined && group.isAbortRequested(id) && hasLostHistory(partition, id);
      const is_lost = will_be_lost || isLostLetter(group, id);
      // biome-ignore format: the plain names share a line.
      view.set(name, {
        name, partition, group, id, content, status, is_lost,
        is_open: status !== undefined && status.outcome === undefined && !will_be_lost,
        is_due: refs.delayed === undefined,
        is_taken: unsettled.get(id) !== undefined,
        is_aborted: is_lost || status?.outcome === 'aborted' || (status?.abort_requested === true && status.outcome !== 'dead_lettered'),
        is_marked: group.isAbortRequested(id) && (status === undefined || status.outcome === 'dead_lettered'),
        copies: open.get(id) ?? [],
        original: refs.shared[0],
        dead_letters: dead.get(id)?.length ?? 0,
        blocks_key: dead.get(id)?.some((each) => statusOfDeadLetter(group, each).blocks_key) ?? false,
        lease: unsettled.get(id)?.lease ?? 0,
        journal: journal && rows ? [...rows.entriesOf(journal), ...rows.signalsOf(journal)] : [],
        journal_number: journal?.number ?? 0,
        renewal: renewalOf(group, id),
        is_stable: partition.hasStableKeys(id) || renewalOf(group, id) !== 0,
        unfinished_children: parent ? parent.total - parent.acknowledged - parent.failed : 0,
      });
    }
  }
  return view;
}

/** One line for traces, which has all that neither a move nor a repeated request may change. */
export function describe(job: Job | undefined): string {
  if (job === undefined) return 'absent';
  const { status, copies, dead_letters, lease, journal, unfinished_children: children, is_aborted: aborted } = job;
  const at = copies.map(({ position }) => position).join();
  const fields = {
    at,
    attempts: status?.ref.attempts,
    lease,
    dead_letters,
    blocks_key: job.blocks_key,
    journal: journal.length,
    children,
    aborted,
    marked: job.is_marked,
    renewal: job.renewal,
  };
  const details = Object.entries(fields).flatMap(([name, value]) => (value ? `${name}=${value}` : []));
  return [status?.outcome ?? status?.state ?? 'gone', ...details].join(' ');
}

function byId(refs: Iterable<MessageRef>): Map<number, MessageRef[]> {
  const lists = new Map<number, MessageRef[]>();
  for (const ref of refs) lists.set(ref.id, [...(lists.get(ref.id) ?? []), ref]);
  return lists;
}
