/** Names the group that keeps a full queue from getting room. */
import type { LeaseGroup } from '../../queue/lease_group.js';
import type { Partition } from '../../queue/partition.js';

/** A sentence for the end of the error of a full partition. It is empty if no group has unfinished messages. */
export function slowestGroupNote({ groups }: Partition): string {
  let slowest: LeaseGroup | undefined;
  for (const group of groups.values()) {
    if (group.ledger.open_bytes > (slowest?.ledger.open_bytes ?? 0)) slowest = group;
  }
  if (slowest === undefined) return '';
  const { name, paused } = slowest.entry;
  const deletion = groups.size > 1 ? ', or delete it if no service needs it' : '';
  return `. Group "${name}" has the largest backlog: ${paused ? 'resume it' : 'check its workers'}${deletion}`;
}
