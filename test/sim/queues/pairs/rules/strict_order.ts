/**
 * No message starts while an earlier one of its key is a dead letter that no handler has refused, or with `strict_order: true`
 * any dead letter. delivery.ts checks the order of open messages. These rules add those that have died, which they follow
 * through the commands.
 */

import { hasFeature } from '../../../../../src/ts/common/queue_api/feature_levels.js';
import { StrictOrder } from '../../../../../src/ts/protocol/queues/strict_order.js';
import { tenantOf } from '../../../../../src/ts/store/queue/lanes/lane.js';
import type { LeaseGroup } from '../../../../../src/ts/store/queue/lease_group.js';
import { headerOf } from '../../../../store/named/schedules/fixture.js';
import { mayBlock } from '../../strict_order.js';
import type { Change, Observer } from '../observer.js';
import { type Job, messageOf, placeOf, shareKey } from '../view.js';
import { causesOfEnd, isFor, replays } from './causes.js';

/** Checks that no lease passes a message that has died, also after its redrive or replay. */
export function checkStrictOrder(change: Change, observer: Observer): void {
  const { before, after, leased, stored, partition, now } = change;
  const { facts } = observer;
  for (const [id, content] of stored)
    if (
      content.is_run &&
      !content.origin &&
      content.key === headerOf(content, 'schedule') &&
      hasFeature(now.level, 'default_order')
    )
      facts.add('implied_key', messageOf({ partition, id }));
  for (const [name, was] of before) {
    const is = after.get(name);
    const has_died = is !== undefined && is.dead_letters > was.dead_letters;
    const must_block = has_died && mustBlock(change, is, observer);
    if (has_died && !must_block) observer.check(!is.blocks_key, 'a refused dead letter frees its key', is);
    if (must_block) facts.add('failed_at', name, was.status?.ref.position);
    else if (facts.last('failed_at', name) && (has_died || endsTheWait(change, was, is, observer)))
      facts.add('failed_at', name, false);
  }
  for (const job of leased.filter(({ group }) => mayBlock(group.settings))) {
    for (const other of after.values()) {
      if (other === job || !shareKey(job, other)) continue;
      const failed_at = Number(facts.last('failed_at', other.name) || Number.POSITIVE_INFINITY);
      if (leased.includes(other)) observer.check(!isAlways(job.group), 'per_key counts as 1', job);
      else observer.check(failed_at > (job.status?.ref.position ?? 0), 'no message passes a failed one', job);
    }
  }
}

/** Checks that a message that was purged behind a dead letter never starts while that is still there, or waits after a redrive. */
export function checkReversedPurges(change: Change, observer: Observer): void {
  const { command, before, after, leased, now } = change;
  const { facts } = observer;
  const versionOf = (name: string, back = 0): string => `${name} ${facts.count('letter_changes', name) - back}`;
  for (const [name, was] of before) {
    const is = after.get(name);
    if (was.dead_letters > 0 && (is?.dead_letters !== was.dead_letters || !mayBlock(is.group.settings)))
      facts.add('letter_changes', name, command.dead_letters?.redrive === true);
    // A replay, or a purge and its reversal, returns a redriven message to its place in the order of sending.
    else if (facts.last('letter_changes', name) && (replays(change, was) || is?.status?.outcome === 'purged'))
      facts.add('letter_changes', name, false);
    // A message may also come back by the redrive of a dead letter of its own.
    const is_plain = was.dead_letters === 0 && was.status?.ref.position === was.original?.position;
    if (is?.status?.outcome !== 'purged' || !is_plain || !hasFeature(now.level, 'reblocking')) continue;
    const blocker = [...before.values()].find((each) => each.id === was.status?.blocked_by && shareKey(was, each));
    if (blocker?.dead_letters === 1 && mayBlock(is.group.settings))
      facts.add('purged_behind', name, versionOf(blocker.name));
  }
  for (const job of leased) {
    const version = String(facts.last('purged_behind', job.name) ?? '');
    const [blocker = ''] = version.split(' ');
    observer.check(version !== versionOf(blocker), 'a reversed purge passes no dead letter', job);
    const is_redriven = version === versionOf(blocker, 1) && facts.last('letter_changes', blocker);
    const redriven = is_redriven ? after.get(blocker) : undefined;
    observer.check(!redriven?.is_open || redriven.is_taken, 'a reversed purge passes no redriven message', job);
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
    const may_block = !is_purged && (mayBlock(group.settings) || partition.shared?.is_behind);
    for (const job of blockers) observer.check(may_block, 'an ordinary dead letter blocks nothing', job);
  }
}

function isAlways({ settings }: LeaseGroup): boolean {
  return settings.strict_order === StrictOrder.ALWAYS;
}

/** Whether a job that has died in a command must block its key. */
function mustBlock({ command }: Change, job: Job, { facts }: Observer): boolean {
  if (job.content.key === '' || !mayBlock(job.group.settings)) return false;
  if (isAlways(job.group)) return true;
  return command.settle?.settlement?.refused !== true && !facts.last('implied_key', messageOf(job));
}

/** Whether a command acknowledges a message, removes it on purpose, or turns the setting off. */
function endsTheWait(change: Change, was: Job, is: Job | undefined, observer: Observer): boolean {
  if (is === undefined || !mayBlock(is.group.settings) || is.is_aborted) return true;
  if (!isFor(change, was)) return false;
  const { purge, purge_matching: filter, dead_letters } = change.command;
  const { lane = 0, key_hash = 0 } = was.status?.ref ?? {};
  if (purge || (filter?.tenant_hash === tenantOf(lane) && [0, key_hash].includes(filter.key_hash))) return true;
  if (dead_letters) return !dead_letters.redrive && is.dead_letters < was.dead_letters;
  const has_ended = is.copies.length < was.copies.length;
  return has_ended && causesOfEnd(change, was, observer).some(({ operation }) => operation !== 'dead letter');
}
