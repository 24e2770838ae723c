/**
 * With `strict_order`, no message starts while an earlier one of its key is neither acknowledged nor removed on purpose.
 * delivery.ts checks that for open messages. These rules add those that have died, which they follow through the commands.
 */
import { tenantOf } from '../../../../../src/ts/store/named/replicated/leases/lanes/lane.js';
import type { Change, Observer } from '../observer.js';
import { type Job, placeOf, shareKey } from '../view.js';
import { causesOfEnd, isFor } from './causes.js';

/** Checks that no lease passes a message that has died, also after its redrive or replay. */
export function checkStrictOrder(change: Change, observer: Observer): void {
  const { before, after, leased } = change;
  const { facts } = observer;
  for (const [name, was] of before) {
    const is = after.get(name);
    if (is?.group.settings.strict_order && is.content.key !== '' && is.dead_letters > was.dead_letters)
      facts.add('failed_at', name, was.status?.ref.position);
    else if (facts.last('failed_at', name) && endsTheWait(change, was, is, observer))
      facts.add('failed_at', name, false);
  }
  for (const job of leased.filter(({ group }) => group.settings.strict_order)) {
    for (const other of after.values()) {
      if (other === job || !shareKey(job, other)) continue;
      const failed_at = Number(facts.last('failed_at', other.name) || Number.POSITIVE_INFINITY);
      observer.check(failed_at > (job.status?.ref.position ?? 0), 'no message passes a failed one', job);
      observer.check(!leased.includes(other), 'per_key counts as 1', job);
    }
  }
}

/** Checks that each blocked key has a dead letter, and that a purge and the end of the setting free the keys. */
export function checkBlockedKeys({ command, after, partition }: Change, observer: Observer): void {
  for (const [group_id, group] of partition.groups) {
    const jobs = [...after.values()].filter((job) => job.group === group);
    const blockers = jobs.filter(({ blocks_key }) => blocks_key);
    observer.check(group.blocked_keys === blockers.length, 'a blocked key has a dead letter', placeOf(partition));
    for (const job of jobs.filter(({ status }) => status?.waiting_for === 'dead_letter')) {
      const is_named = blockers.some((other) => other.id === job.status?.blocked_by && shareKey(job, other));
      observer.check(is_named, 'a blocked message names its dead letter', job);
    }
    const is_purged = command.purge !== undefined && command.group_id === group_id;
    const may_block = !is_purged && (group.settings.strict_order || partition.shared?.is_behind);
    for (const job of blockers) observer.check(may_block, 'an ordinary dead letter blocks nothing', job);
  }
}

/** Whether a command acknowledges a message, removes it on purpose, or turns the setting off. */
function endsTheWait(change: Change, was: Job, is: Job | undefined, observer: Observer): boolean {
  if (!is?.group.settings.strict_order || is.is_aborted) return true;
  if (!isFor(change, was)) return false;
  const { purge, purge_matching: filter, dead_letters } = change.command;
  const { lane = 0, key_hash = 0 } = was.status?.ref ?? {};
  if (purge || (filter?.tenant_hash === tenantOf(lane) && [0, key_hash].includes(filter.key_hash))) return true;
  if (dead_letters) return !dead_letters.redrive && is.dead_letters < was.dead_letters;
  const has_ended = is.copies.length < was.copies.length;
  return has_ended && causesOfEnd(change, was, observer).some(({ operation }) => operation !== 'dead letter');
}
