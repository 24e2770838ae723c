/** Decides for each kind of command whether it may use the reserve of a full disk (shared/disk_budget.ts). */
import type { DiskBudget } from '../../shared/disk_budget.js';
import { CommandKind, type StoreCommand } from './command.js';

/**
 * `work` and `carry` are the floors of the budget. With `own_rules`, the proposer decides by the command's contents.
 * Give a new kind `no`, unless a drain, a purge or a deletion needs it.
 */
const RESERVE_USE: Readonly<Record<StoreCommand['kind'], 'no' | 'work' | 'carry' | 'always' | 'own_rules'>> = {
  [CommandKind.delay]: 'no',
  [CommandKind.last_mark]: 'no',
  // Only retries get this far.
  [CommandKind.add]: 'work',
  [CommandKind.audit]: 'work',
  [CommandKind.replay]: 'work',
  [CommandKind.bury]: 'work',
  [CommandKind.relay]: 'work',
  [CommandKind.progress]: 'work',
  [CommandKind.fence]: 'carry',
  [CommandKind.store_list]: 'carry',
  [CommandKind.cursors]: 'always',
  [CommandKind.drop]: 'always',
  // A held store cannot drain.
  [CommandKind.end_restore_hold]: 'always',
  // An operator may replace a full node with a larger one.
  [CommandKind.member_list]: 'always',
  // See ../upkeep/full_disk.ts and cluster/catalog/master/allowance.ts.
  [CommandKind.partition]: 'own_rules',
  [CommandKind.catalog]: 'own_rules',
};

const USE_BY_BYTE = new Map(Object.entries(RESERVE_USE).map(([kind, use]) => [Number(kind), use]));

/** Whether a command may be proposed while the disks of its Paxos group are full. Paxos's own records always may. */
export function fitsInReserve(
  budget: Pick<DiskBudget, 'admitsWork' | 'admitsCarry'>,
  paxos_group: number,
  command: readonly Uint8Array[],
): boolean {
  const use = USE_BY_BYTE.get(command[0]?.[0] ?? 0);
  const bytes = command.reduce((sum, { length }) => sum + length, 0);
  if (use === 'work') return budget.admitsWork(paxos_group, bytes);
  return use === 'carry' ? budget.admitsCarry(paxos_group, bytes) : use !== 'no';
}
