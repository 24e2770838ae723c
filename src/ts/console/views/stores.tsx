/** The stores of a cluster, with their sites and their part of the partitions. */
import type { JSX } from 'preact';
import type { ListedStore } from '../api_types.js';
import { Badge, Loaded } from '../components/feedback.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Table } from '../components/table.js';
import { NONE } from '../format.js';
import { SLOW_POLL_MS, useGet } from '../resource.js';

const COLUMNS: readonly Column<ListedStore>[] = [
  { label: 'Store', kind: 'title', cell: ({ id }) => <strong>Store {id}</strong> },
  {
    label: 'State',
    cell: (store) => (
      <div class="state">
        <State store={store} />
      </div>
    ),
  },
  {
    label: 'Sites',
    kind: 'wide',
    cell: ({ members }) => [...new Set(members.flatMap(({ site }) => site ?? []))].join(', ') || NONE,
  },
  { label: 'Preferred site', cell: ({ preferred_site }) => preferred_site ?? NONE },
  { label: 'Weight', kind: 'number', cell: ({ weight }) => <Count value={weight} /> },
  { label: 'Partitions', kind: 'number', cell: ({ partitions }) => <Count value={partitions} /> },
];

/** The card of the stores. */
export function Stores(): JSX.Element {
  const resource = useGet<{ stores: ListedStore[] }>('cluster/stores', { poll_ms: SLOW_POLL_MS });
  return (
    <Card title="Stores">
      <Loaded resource={resource}>
        {({ stores }) => <Table label="Stores" columns={COLUMNS} rows={stores} keyOf={({ id }) => String(id)} />}
      </Loaded>
    </Card>
  );
}

function State({ store: { state, members } }: { store: ListedStore }): JSX.Element {
  const ready = members.filter((member) => member.ready).length;
  const count = `${ready} of ${members.length} ready`;
  if (state === 'added') return <Badge tone="info">Waits for its nodes: {count}</Badge>;
  return (
    <Badge tone={ready === members.length ? 'good' : 2 * ready > members.length ? 'warning' : 'bad'}>{count}</Badge>
  );
}
