/** Derives the status of a message from the replicated state. It changes nothing. */
import { ResultNote } from '../../../protocol/queues/methods.js';
import type { Times } from './command.js';
import { type Delivery, DeliveryState } from './delivery.js';
import { LaneGroup } from './lanes/lane_group.js';
import type { LeaseGroup } from './lease_group.js';
import type { MessageRef, RecordLocation } from './message_ref.js';
import { BULK_OUTCOMES, type Failure } from './outcomes.js';
import type { Partition } from './partition.js';

/** The references that a partition has for one message id. */
export interface MessageCopies {
  readonly delayed: MessageRef | undefined;
  /** In the order of their positions. All but the first come from redrives. */
  readonly shared: readonly MessageRef[];
}

/** The status of a message in one group. */
export interface MessageStatus {
  readonly state: 'ready' | 'in_flight' | 'delayed' | 'dead' | 'settled';
  /** Has the location of the message's record, and its number of attempts. */
  readonly ref: MessageRef;
  /** Set if the group is done with the message. */
  readonly outcome?: 'acknowledged' | 'dead_lettered' | (typeof BULK_OUTCOMES)[number];
  readonly waiting_for?: 'delay' | 'retry' | 'key' | 'tenant' | 'pause' | 'worker';
  /** By the wall clock: the end of the delay, the backoff or the lease. */
  readonly due_ms?: number;
  /** The last failed attempts, oldest first. */
  readonly failures: readonly Failure[];
  /** A `ResultNote` about the result, or about errors that were left out. */
  readonly note: number;
  readonly result: RecordLocation | null;
}

type Progress = Omit<MessageStatus, 'failures' | 'note' | 'result'>;

/** Looks up a message. This scans the parts of the tables that may have its id. */
export function copiesOf({ delayed, messages }: Partition, id: number): MessageCopies {
  return { delayed: delayed.table.withId(id)[0], shared: messages.withId(id) };
}

/**
 * The status of a message in a group, or in none if the queue has no group. Undefined if neither the partition nor the
 * group has the message. `dead` is the group's dead letter for it, if there is one.
 */
export function statusOf(
  partition: Partition,
  group: LeaseGroup | undefined,
  id: number,
  copies: MessageCopies,
  dead: MessageRef | undefined,
  now: Times,
): MessageStatus | undefined {
  const progress = unsettledStatus(partition, group, id, copies, now) ?? settledStatus(group, id, copies.shared, dead);
  if (progress === undefined) return undefined;
  const outcomes = group instanceof LaneGroup ? group.outcomes : undefined;
  const summary = outcomes?.summary(id);
  const is_current = summary?.ending === (progress.outcome ?? 'open');
  const failures = outcomes?.failures(id) ?? [];
  if (dead !== undefined && failures.length === 0) {
    // A dead letter outlasts the history, and then has only its last error.
    failures.push({ attempt: dead.attempts, at_ms: dead.time_ms, location: group?.reasons.get(dead.position) ?? null });
  }
  const [note, result] = is_current ? [summary.note, summary.location] : [ResultNote.NONE, null];
  return { failures, note, result, ...progress };
}

function unsettledStatus(
  partition: Partition,
  group: LeaseGroup | undefined,
  id: number,
  { delayed, shared }: MessageCopies,
  now: Times,
): Progress | undefined {
  if (delayed !== undefined) return { state: 'delayed', ref: delayed, waiting_for: 'delay', due_ms: delayed.time_ms };
  if (group === undefined) {
    const ref = shared.find(({ position }) => position >= partition.history_end);
    return ref && { state: 'ready', ref, waiting_for: 'worker' };
  }
  const delivery = group.unsettled.get(id);
  const ref = delivery?.ref ?? group.backlogWith(id, shared)[0];
  if (ref === undefined) return undefined;
  if (delivery === undefined || delivery.state === DeliveryState.WAITING) {
    return { state: 'ready', ref, waiting_for: readyReason(group, ref, delivery, now) };
  }
  const due_ms = now.wall_ms + delivery.due_ms - now.clock_ms;
  if (delivery.state === DeliveryState.IN_FLIGHT) return { state: 'in_flight', ref, due_ms };
  return { state: 'delayed', ref, due_ms, waiting_for: delivery.is_postponed ? 'delay' : 'retry' };
}

function readyReason(
  group: LeaseGroup,
  ref: MessageRef,
  delivery: Delivery | undefined,
  { clock_ms }: Times,
): 'key' | 'tenant' | 'pause' | 'worker' {
  if (group.entry.paused) return 'pause';
  if (!(group instanceof LaneGroup) || group.is_behind) return delivery?.previous ? 'key' : 'worker';
  const { scheduler } = group;
  if (!scheduler.isEligible(ref.lane, ref.position)) return 'key';
  const tenant = scheduler.tenantOf(ref.lane);
  return tenant !== undefined && (scheduler.isSaturated(tenant) || scheduler.allowedAt(tenant) > clock_ms)
    ? 'tenant'
    : 'worker';
}

function settledStatus(
  group: LeaseGroup | undefined,
  id: number,
  shared: readonly MessageRef[],
  dead: MessageRef | undefined,
): Progress | undefined {
  if (dead !== undefined) return { state: 'dead', ref: dead, outcome: 'dead_lettered' };
  const [first] = shared;
  if (first === undefined) return undefined;
  const settled = (outcome: NonNullable<Progress['outcome']>, attempts: number): Progress => ({
    state: 'settled',
    ref: { ...first, attempts },
    outcome,
  });
  if (!(group instanceof LaneGroup)) return settled('unknown', 0);
  const { outcomes } = group;
  const failed = outcomes.failures(id).at(-1)?.attempt ?? 0;
  const bulk = BULK_OUTCOMES.find((outcome) => outcomes.bulk[outcome].has(first.position));
  if (bulk !== undefined) return settled(bulk, failed);
  const summary = outcomes.summary(id);
  // A redriven message keeps its open summary if it is purged.
  if (summary?.ending === 'open') return settled('purged', failed);
  if (summary !== undefined) return settled(summary.ending, summary.attempts);
  // Only another group's redrive is left of the message, so this group's outcome has left the history.
  return group.isRedriven(first.position) ? settled('unknown', 0) : settled('acknowledged', 1);
}
