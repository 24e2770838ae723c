/**
 * The replicated part of the way back from a dead-letter queue. One command takes a message from all groups of that queue
 * and puts it in a table of the partition (returning.ts). The master sends it from there to the queue that it came from, and a
 * second command then removes it. So the message is always in exactly one place from which it can be delivered.
 */

import { assert } from '../../../../errors.js';
import type { ReturnCommand, SendCommand } from '../../../../protocol/messages.js';
import type { CommandTable } from '../../../host/partitions/command_call.js';
import { recorded } from '../../../host/partitions/command_call.js';
import type { CommandContext, Times } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { type MessageRef, movedRef, withKind } from '../../../queue/tables/message_ref.js';
import { groupWithOpenUndos } from '../../../queue/unfinished.js';
import { useDedupIds } from '../../dedup/state/dedup_ids.js';
import { countRedrive, renewalOf, useIdentities } from '../../identities/state/identities.js';
import { useOutboxIds } from '../../outbox/state/feature.js';
import { renewRedriven, replaysStably } from '../../replays/state/replayed.js';
import { statusesOf, statusOf } from '../../results/state/status.js';
import { restart } from '../../workflows/state/restarts.js';
import { returningOf } from './returning.js';

/** The reference of a message that still waits in a group, and that no group has yet to settle or may have acknowledged. */
export function returnableRef(partition: Partition, id: number, now: Times): MessageRef | undefined {
  // A workflow of the dead-letter queue has taken it, and would lose its undos.
  if (groupWithOpenUndos(partition, id) !== undefined) return undefined;
  let waiting: MessageRef | undefined;
  for (const { status } of statusesOf(partition, id, now)) {
    if (status.state === 'in_flight' || status.outcome === 'acknowledged' || status.outcome === 'unknown')
      return undefined;
    // Such a dead letter may already have a copy in a third queue.
    if (status.state === 'dead' && partition.settings.dead_letter_queue !== '') return undefined;
    if (status.state !== 'settled') waiting = status.ref;
  }
  return waiting;
}

/** Applies a command, and returns the number of messages that it has taken from the groups. */
export function applyReturn(partition: Partition, command: ReturnCommand, now: CommandContext): number {
  const { refs: returning, steps } = returningOf(partition);
  const refused = new Set(command.refused);
  for (let ref = returning.first; ref !== undefined && ref.position < command.sent_before; ref = returning.first) {
    returning.remove(ref.position);
    steps.remove(ref.position);
    if (refused.has(ref.position)) partition.makeReady(movedRef(ref, partition.newPosition(), now.wall_ms));
  }
  let count = 0;
  for (const id of command.take) {
    const ref = returnableRef(partition, id, now);
    if (ref === undefined) continue;
    partition.cancel(id);
    const key = partition.newPosition();
    returning.append(movedRef(ref, key, now.wall_ms));
    const { from_step_hash: name_hash, renewal } = command;
    if (name_hash !== 0 || renewal !== 0) {
      // A snapshot has the steps only together with the sparse state.
      partition.useSparse();
      steps.put({ key, name_hash, renewal });
    }
    count += 1;
  }
  now.steps().take(command.take.length);
  return count;
}

/** Adds a message of a send with `returned` to the backlog of the group in which it failed, and returns its id. */
export function storeReturned(partition: Partition, send: SendCommand, index: number, now: CommandContext): number {
  const message = send.messages[index];
  const id = send.returned?.ids[index];
  const group_id = send.returned?.group_ids[index];
  assert(
    message !== undefined && id !== undefined && group_id !== undefined,
    'a returned message has an id and a group',
  );
  const original = partition.messages.firstWithId(id);
  // A restore can leave a message in both queues, and a later send may have replaced it here.
  if (original !== undefined && partition.sparse?.replaced.has(original.position)) return id;
  const { record, key_hash, lane, dedup_digest, retry } = message;
  const kind_hash = hasFeature(now.level, 'kind_filters') ? message.kind_hash : 0;
  const copy = withKind({ position: 0, id, key_hash, time_ms: 0, attempts: 0, lane, ...now.locate(record) }, kind_hash);
  const group = partition.groups.get(group_id);
  const renewal = send.returned?.renewals[index] ?? 0;
  if (group === undefined || isReplacedByReplay(partition, group, { id, renewal }, now)) return id;
  // The group forgets a renewal when the message leaves its history.
  const earlier_renewal = send.returned?.earlier_renewals[index] ?? 0;
  if (earlier_renewal !== 0 && renewalOf(group, id) === 0) useIdentities(group).renewals.set(id, earlier_renewal);
  if (dedup_digest.length > 0) useDedupIds(partition).restoreDedupId(id, dedup_digest, message.content_hash);
  if (retry !== undefined) partition.useSparse().retries.set(id, retry);
  if (message.outbox_id.length > 0) useOutboxIds(partition).add(id, message.outbox_id);
  // A copy that left below level 5 has lost some fields. The original record has them, if it is still in the history.
  countRedrive(group, id);
  group.enterAgain(original ?? copy, now.wall_ms);
  // A replay of the message may be running, and then owns the journal.
  if (!group.unsettled.has(id)) restart(group, id, send.returned?.from_step_hashes[index] ?? 0, now);
  if (renewal !== 0) renewRedriven(group, id, renewal);
  return id;
}

/**
 * Whether a replay has taken the place of a message that comes back from a dead-letter queue. One that has succeeded
 * since runs again only for a redrive with `new_keys`.
 */
function isReplacedByReplay(
  partition: Partition,
  group: LeaseGroup,
  { id, renewal }: { readonly id: number; readonly renewal: number },
  now: Times,
): boolean {
  if (!replaysStably(partition, group, id)) return false;
  const status = statusOf(partition, group, id, { delayed: undefined, shared: partition.copiesOf(id) }, undefined, now);
  if (status === undefined) return false;
  return status.state !== 'settled' || (status.outcome === 'acknowledged' && renewal === 0);
}

/** The commands of this feature. */
export const RETURN_COMMANDS = {
  returns: recorded<ReturnCommand>((command, { partition, now }) => applyReturn(partition, command, now)),
} satisfies CommandTable;
