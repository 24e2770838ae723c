/** After a hold, its partition leases nothing of that tenant or group, until the hold's end or a resume. */
import { statusesOf } from '../../../../src/ts/store/features/results/state/status.js';
import type { Reporter } from '../workflows/rules.js';
import { type Change, describe, type Row } from './view.js';

/** A hold that a worker has asked for. */
export interface Hold {
  readonly group_id: number;
  /** Null for the whole group. */
  readonly tenant: string | null;
  /** By the clock of the partition's Paxos group. */
  readonly until_ms: number;
  /** The number of times that the group had been resumed. */
  readonly resume_count: number;
}

/** Checks a command against the holds before it, and returns those after it. */
export function checkHolds(earlier: readonly Hold[], change: Change, reporter: Reporter): Hold[] {
  const { command, before, after, leased, partition } = change;
  const has_moved = before.queue_id !== after.queue_id;
  // After a freeze, a hold has the time left that it had before, like a backoff.
  const shift_ms = after.clock_ms - (change.frozen_at_ms ?? after.clock_ms);
  const running = earlier
    .map((hold) => ({ ...hold, until_ms: hold.until_ms + shift_ms }))
    .filter(({ until_ms, group_id }) => until_ms > after.clock_ms && after.groups.has(group_id));
  const holds = running.filter((hold) => hold.resume_count === after.groups.get(hold.group_id)?.entry.resume_count);
  if (holds.length < running.length) reporter.sometimes('a resume ends a hold');
  if (has_moved && holds.length > 0) reporter.sometimes('a partition moves during a hold');
  holds.push(...newHolds(change));

  const group = after.groups.get(command.group_id);
  if (group === undefined || command.lease === undefined) return holds;
  const own = holds.filter(({ group_id }) => group_id === command.group_id);
  const isHeld = (row: Row): boolean => own.some(({ tenant }) => tenant === null || tenant === row.tenant);
  for (const row of leased) {
    if (isHeld(row)) reporter.violate('leased during a hold', describe(group, row));
    else if (own.length > 0) reporter.sometimes('another tenant continues during a hold');
  }
  const free = [...after.rows.values()].filter((row) => group.open.has(row.position) && !isHeld(row));
  const stuck = free.find(({ id }) =>
    statusesOf(partition, id, after).some(
      (each) => each.group?.entry === group.entry && each.status.waiting_for === 'hold',
    ),
  );
  if (stuck !== undefined) reporter.violate('held without a hold', describe(group, stuck));
  return holds;
}

/** Only the release of a live lease makes a hold. */
function newHolds({ command: { settle, group_id }, before, after }: Change): Hold[] {
  const [settlement, group] = [settle?.settlement, before.groups.get(group_id)];
  if (!settlement?.hold || group === undefined) return [];
  const { ids, leases, hold, duration_ms } = settlement;
  const released = ids.filter((id, at) => group.leases.get(id) === leases[at]);
  return [...before.rows.values()]
    .filter(({ id }) => duration_ms > 0 && released.includes(id))
    .map(({ tenant }) => ({
      group_id,
      tenant: hold === 'tenant' ? tenant : null,
      until_ms: after.clock_ms + duration_ms,
      resume_count: group.entry.resume_count,
    }));
}
