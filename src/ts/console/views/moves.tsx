/** The progress of the partitions that are moving between stores. */
import type { JSX } from 'preact';
import type { MoveJson } from '../api_types.js';
import { Badge } from '../components/feedback.js';
import { Card } from '../components/layout.js';
import { type Column, Table } from '../components/table.js';
import { formatBytes, NONE } from '../format.js';
import { POLL_MS, useGet } from '../resource.js';
import { may } from '../session.js';

const COLUMNS: readonly Column<MoveJson>[] = [
  { label: 'Move', kind: 'title', cell: ({ id }) => <strong>Move {id}</strong> },
  { label: 'Partition', cell: ({ queue, partition }) => `${queue}/${partition}` },
  { label: 'Stores', cell: ({ from, to }) => `${from} to ${to}` },
  { label: 'Phase', cell: ({ phase, problem }) => <Badge tone={problem ? 'warning' : 'info'}>{phase}</Badge> },
  { label: 'Copied', cell: (move) => `${formatBytes(move.copied_bytes)} of ${formatBytes(move.total_bytes)}` },
  { label: 'Rate', cell: ({ bytes_per_s }) => `${formatBytes(bytes_per_s)}/s` },
  { label: 'Problem', kind: 'wide', cell: ({ problem }) => problem ?? NONE },
];

/** The card of the unfinished moves. It is absent while there are none. */
export function Moves(): JSX.Element | null {
  const { data } = useGet<{ moves: MoveJson[] }>(may('admin') ? 'cluster/moves' : null, { poll_ms: POLL_MS });
  if (!data?.moves.length) return null;
  return (
    <Card title="Moves">
      <Table label="Moves" columns={COLUMNS} rows={data.moves} keyOf={({ id }) => String(id)} />
    </Card>
  );
}
