/** A copy of what a partition has. The rules compare the copies before and after each command. */
import type { GroupEntry, PartitionCommand } from '../../../../src/ts/protocol/messages.js';
import type { Times } from '../../../../src/ts/store/queue/command.js';
import type { Partition } from '../../../../src/ts/store/queue/partition.js';
import type { MessageRef } from '../../../../src/ts/store/queue/tables/message_ref.js';

/** What a sender has given to a message. The rules read it from the body, and use none of the store's hashes. */
export interface Content {
  readonly kind: string;
  readonly key: string;
  readonly tenant: string;
}

/** A message in a partition's table. A redrive may add a second one with the same id. */
export interface Row extends Content, Pick<MessageRef, 'id' | 'position' | 'time_ms'> {
  readonly is_redriven: boolean;
}

/** One group. Its sets have positions. */
export interface GroupView {
  readonly entry: GroupEntry;
  /** The unsettled messages, and the dead letters that block their keys. */
  readonly open: ReadonlySet<number>;
  /** Those of them that have had a lease. */
  readonly started: ReadonlySet<number>;
  /** The messages that a long replay has not reached yet. */
  readonly unexamined: ReadonlySet<number>;
  /** The dead letters whose keys a purge has freed. They may block them again. */
  readonly lifted: ReadonlySet<number>;
  /** Whether a replay or a redrive has left work for later commands. */
  readonly is_behind: boolean;
  /** The lease of each message in flight, by id. */
  readonly leases: ReadonlyMap<number, number>;
  readonly last_lease: number;
}

/** One partition. */
export interface View extends Times {
  /** A move changes this number. */
  readonly queue_id: number;
  readonly unmatched: number;
  /** By position, in ascending order. */
  readonly rows: ReadonlyMap<number, Row>;
  readonly delayed: readonly Row[];
  readonly groups: ReadonlyMap<number, GroupView>;
}

/** One applied command. */
export interface Change {
  /** Empty if it was refused or is a repetition. */
  readonly command: PartitionCommand;
  readonly partition: Partition;
  readonly before: View;
  readonly after: View;
  /** If the command ends the freeze of a move: when that began, by the clock of the source. */
  readonly frozen_at_ms: number | undefined;
  /** The messages that got a new lease, in the order of the reply. */
  readonly leased: readonly Row[];
}

/** Whether a group's filter has the kind of a message. */
export function passes({ entry: { kinds } }: GroupView, { kind }: Content): boolean {
  return kinds.length === 0 || kinds.includes(kind);
}

/** Names a message in a group, for a report. */
export function describe({ entry }: GroupView, { id, position, kind, tenant, key }: Row): string {
  return `message ${id} at ${position} (${kind}/${tenant}/${key}) in group ${entry.name} [${entry.kinds}]`;
}

/** Copies the state of a partition. `contents` has its messages by id. */
export function viewOf(
  partition: Partition,
  contents: ReadonlyMap<number, Content>,
  { clock_ms, wall_ms }: Times,
): View {
  const { queue_id, unmatched, shared } = partition;
  const toRow = ({ id, position, time_ms }: MessageRef): Row => {
    const content = contents.get(id);
    if (content === undefined) throw new Error(`no send has stored message ${id}`);
    return { id, position, time_ms, is_redriven: shared?.redriven.has(position) === true, ...content };
  };
  const rows = new Map(Array.from(partition.messages.from(0), (ref) => [ref.position, toRow(ref)]));
  const groups = new Map<number, GroupView>();
  for (const group of shared?.groups ?? []) {
    const { entry, unsettled } = group;
    const started = new Set([...group.taken.from(0), ...unsettled.placeholders.from(0)]);
    groups.set(entry.group_id, {
      entry,
      started,
      last_lease: group.leases.last,
      open: new Set([...rows.keys()].filter((position) => started.has(position) || group.hasYetToSettle(position))),
      unexamined: new Set(group.filter?.unexamined.from(0)),
      lifted: new Set(group.redrives.lifted?.positions.from(0)),
      is_behind: group.is_behind,
      leases: new Map(Array.from(unsettled.in_flight.values(), ({ id, lease }) => [id, lease])),
    });
  }
  const delayed = Array.from(partition.delayed.table.from(0), toRow);
  return { queue_id, unmatched, clock_ms, wall_ms, rows, delayed, groups };
}
