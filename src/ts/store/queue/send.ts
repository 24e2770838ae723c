/**
 * Stores a new message. The caller has found the duplicates of its send, and has checked the limits
 * (../host/partitions/append.ts), because both need the features and the rest of the Paxos group.
 */
import type { SentMessage } from '../../protocol/messages.js';
import type { CommandContext } from './command.js';
import type { Partition } from './partition.js';
import { hasFeature } from './stored_levels.js';
import { type MessageRef, type MessageRun, movedRef, type RecordLocation, withKind } from './tables/message_ref.js';
import { NO_DETAILS } from './tables/outcomes.js';

/** Where and when a new message is stored. */
export interface Placement {
  /** Normally undefined, and the message's first position then becomes its id. */
  readonly id: number | undefined;
  /** By the wall clock. 0 means at once. */
  readonly due_ms: number;
  /** If set, a message that is ready joins this run, and the caller makes the whole run ready. */
  readonly run?: MessageRun | undefined;
}

/** Adds a message to the backlog of every group, or to the delayed messages. Returns its reference. */
export function storeMessage(
  partition: Partition,
  message: SentMessage,
  { id, due_ms, run }: Placement,
  now: CommandContext,
): MessageRef {
  const ref = newRef(partition, message, id, Math.max(due_ms, now.wall_ms), now);
  if (mustWait(partition, due_ms, now)) partition.delayed.add(ref);
  else if (run !== undefined) run.add(ref);
  else partition.makeReady(ref);
  noteStored(partition, message, ref.id);
  if (message.has_implied_key && hasFeature(now.level, 'default_order')) partition.useSparse().implied_keys.add(ref.id);
  return ref;
}

/** Whether a new message is delayed. One that is due still waits for the due messages that no command has made ready yet. */
export function mustWait({ delayed }: Partition, due_ms: number, { wall_ms }: CommandContext): boolean {
  return due_ms > wall_ms || (due_ms > 0 && delayed.next_due_ms <= wall_ms);
}

/**
 * Stores a message as a dead letter of each group that would have got it, and returns its id. It never enters a backlog,
 * so it blocks no key. The queue must have a group.
 */
export function storeAsDeadLetter(
  partition: Partition,
  message: SentMessage,
  id: number | undefined,
  reason: RecordLocation,
  now: CommandContext,
): number {
  const ref = newRef(partition, message, id, now.wall_ms, now);
  partition.shared?.append(ref, []);
  const takers = partition.lane_groups.filter((group) => group.accepts(ref));
  if (takers.length === 0) partition.unmatched += 1;
  for (const group of partition.lane_groups) {
    if (!takers.includes(group)) {
      group.outcomes.bulk.skipped.add(ref.position);
      continue;
    }
    const letter = movedRef(ref, partition.newPosition(), ref.time_ms);
    group.dead.append(withKind(letter, ref.kind_hash));
    group.reasons.append({ ...letter, lane: 0, kind_hash: 0, ...reason });
    group.ledger.entered.add(ref);
    group.ledger.settle(ref, 'dead_lettered');
    group.outcomes.summarize(ref, 'dead_lettered', NO_DETAILS);
  }
  noteStored(partition, message, ref.id);
  return ref.id;
}

function noteStored(partition: Partition, { may_have_run, retry }: SentMessage, id: number): void {
  if (may_have_run) partition.useSparse().may_have_run.add(id);
  if (retry !== undefined) partition.useSparse().retries.set(id, retry);
  partition.sent += 1;
}

/** Makes the reference of a new message, at the next position. */
function newRef(
  partition: Partition,
  { record, key_hash, lane, kind_hash }: SentMessage,
  given_id: number | undefined,
  time_ms: number,
  now: CommandContext,
): MessageRef {
  const { instance, offset, length, checksum } = now.locate(record);
  const position = partition.newPosition();
  const id = given_id ?? position;
  const has_hash = hasFeature(now.level, 'kind_filters');
  if (has_hash && id < partition.first_hashed_id) partition.first_hashed_id = id;
  if (id < partition.first_level_9_id && hasFeature(now.level, 'identities_by_content'))
    partition.first_level_9_id = id;
  return withKind(
    { position, id, key_hash, time_ms, instance, offset, length, checksum, attempts: 0, lane },
    has_hash ? kind_hash : 0,
  );
}
