/** Shows the message counts of a group, of a queue or of all queues. */
import type { JSX } from 'preact';
import type { Group, GroupCounts } from '../api_types.js';
import { formatAge, formatNumber, formatTime, NONE, plural } from '../format.js';
import { Badge } from './feedback.js';
import { type Column, Count } from './table.js';

/** The counts in the order of their columns. */
export const COUNTS = [
  ['ready', 'Ready'],
  ['in_flight', 'In flight'],
  ['delayed', 'Delayed'],
  ['dead', 'Dead'],
  ['oldest_ready_age_ms', 'Oldest'],
] as const;

/** Adds up the counts of groups. The result has no counts if a group has none. */
export function sumCounts(groups: readonly GroupCounts[]): GroupCounts {
  if (groups.some(({ ready }) => ready === undefined)) return {};
  const sums = [...COUNTS.map(([field]) => field), 'blocked_keys' as const].map((field) => {
    const values = groups.map((group) => group[field] ?? 0);
    return [field, field === 'oldest_ready_age_ms' ? Math.max(0, ...values) : values.reduce((a, b) => a + b, 0)];
  });
  return Object.fromEntries(sums);
}

/** One column for each count. `deadLink` returns the link to a row's dead letters, if the key may read them. */
export function countColumns<Row extends GroupCounts>(
  deadLink: (row: Row) => string | null,
): (Column<Row> & { readonly field: string })[] {
  return COUNTS.map(([field, label]) => ({
    field,
    label,
    kind: 'number',
    cell: (row) => {
      if (field === 'oldest_ready_age_ms') return <span class={row.ready ? undefined : 'faint'}>{ageOf(row)}</span>;
      const link = field === 'dead' && row.dead ? deadLink(row) : null;
      if (link === null) return <Count value={row[field]} />;
      return (
        <a class="dead" href={link} title="Show the dead letters">
          {formatNumber(row.dead)}
        </a>
      );
    },
  }));
}

/** A row of large numbers. `unmatched` counts the messages of a queue that every group's filter has excluded. */
export function CountTiles({
  counts,
  unmatched,
}: {
  counts: GroupCounts;
  unmatched?: number | undefined;
}): JSX.Element {
  const tiles = [
    ['Ready', formatNumber(counts.ready)],
    ...(counts.deliverable === undefined ? [] : [['Deliverable', formatNumber(counts.deliverable)]]),
    ['In flight', formatNumber(counts.in_flight)],
    ['Delayed', formatNumber(counts.delayed)],
    ['Dead letters', formatNumber(counts.dead)],
    ...(counts.blocked_keys ? [['Blocked keys', formatNumber(counts.blocked_keys)]] : []),
    ...(unmatched === undefined ? [] : [['Unmatched', formatNumber(unmatched)]]),
    ['Oldest ready', ageOf(counts)],
  ];
  return (
    <dl class="card tiles">
      {tiles.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** The number of keys that dead letters block, unless there are none. */
export function BlockedKeysBadge({ count }: { count: number | undefined }): JSX.Element | null {
  return count ? <Badge tone="warning">{plural(count, 'blocked key')}</Badge> : null;
}

/** The holds of a group and of its tenants, if there are any. */
export function HoldBadges({ held_until, held_tenants = 0 }: Pick<Group, 'held_until' | 'held_tenants'>): JSX.Element {
  return (
    <>
      {held_until !== undefined && <Badge tone="warning">On hold until {formatTime(held_until)}</Badge>}
      {held_tenants > 0 && <Badge tone="warning">{plural(held_tenants, 'tenant')} on hold</Badge>}
    </>
  );
}

function ageOf({ ready, oldest_ready_age_ms }: GroupCounts): string {
  return ready && oldest_ready_age_ms ? formatAge(oldest_ready_age_ms) : NONE;
}
