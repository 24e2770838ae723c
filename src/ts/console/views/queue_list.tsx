/** The tables of queues. The server filters, sorts and pages them, and the URL holds these choices. */

import type { JSX } from 'preact';
import { NAME_LENGTH_MAX } from '../../common/queue_api/api_limits.js';
import { type Query, queuePath, withQuery } from '../api.js';
import type { GroupCounts, Queue, QueueSummaryJson, StatsJson } from '../api_types.js';
import { BlockedKeysBadge, countColumns, sumCounts } from '../components/counts.js';
import { Badge, Empty, Loaded } from '../components/feedback.js';
import { VERBATIM } from '../components/fields.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Pager, Table, usePageLinks } from '../components/table.js';
import { formatNumber, plural } from '../format.js';
import { useGet } from '../resource.js';
import { mayListSome } from '../rights.js';
import { go, linkTo, linkWith, place } from '../router.js';
import { HeldTenantsBadge } from './tenants.js';

const PAGE_SIZE = 25;

type Row = GroupCounts &
  Pick<
    QueueSummaryJson,
    'name' | 'paused_groups' | 'held_groups' | 'groups_with_held_tenants' | 'unattended_groups'
  > & { readonly is_full?: boolean };

const NAME: Column<Row> = {
  label: 'Queue',
  kind: 'title',
  cell: ({
    name,
    paused_groups,
    held_groups = [],
    groups_with_held_tenants = [],
    unattended_groups,
    is_full,
    blocked_keys,
  }) => (
    <>
      <a href={linkTo(queuePath(name))}>{name}</a>
      {is_full && <Badge tone="bad">Refuses sends: memory</Badge>}
      <BlockedKeysBadge count={blocked_keys} />
      {unattended_groups.length > 0 && <Badge tone="warning">No worker{whichGroups(unattended_groups)}</Badge>}
      {paused_groups.length > 0 && <Badge tone="neutral">Paused{whichGroups(paused_groups)}</Badge>}
      {held_groups.length > 0 && <Badge tone="warning">On hold{whichGroups(held_groups)}</Badge>}
      {groups_with_held_tenants.map((group) => (
        <HeldTenantsBadge key={group.name} queue={name} group={group.name} count={group.held_tenants} />
      ))}
    </>
  ),
};
const COUNT_COLUMNS = countColumns<Row>(({ name }) =>
  mayListSome(name) ? linkTo(queuePath(name, 'dead-letters')) : null,
);

/** The parameters of `GET /v1/stats` for the current URL. */
export function statsQuery(): Query {
  const { search, sort, order, offset, unattended } = place.value.query;
  return { search: search?.trim(), sort, order, offset, unattended, limit: PAGE_SIZE };
}

/** The queues with their counts and rates. `full` names those that have used up their memory. */
export function QueueList({
  stats: { queues, matches },
  full,
}: {
  stats: StatsJson;
  full: readonly string[];
}): JSX.Element {
  const { search = '', sort = 'name', order = 'asc', unattended, offset: offset_text } = place.value.query;
  const offset = Number(offset_text ?? 0);
  const sortable = (column: Column<QueueSummaryJson>, field: string): Column<QueueSummaryJson> => {
    const is_ascending = field === sort ? order !== 'asc' : field === 'name';
    const link = linkWith({ sort: field, order: is_ascending ? 'asc' : 'desc', offset: undefined });
    return {
      ...column,
      heading: <a href={link}>{column.label}</a>,
      sorted: field !== sort ? undefined : order === 'asc' ? 'ascending' : 'descending',
    };
  };
  const rate = (label: string, field: 'sent_per_s' | 'acknowledged_per_s' | 'failed_per_s'): Column<QueueSummaryJson> =>
    sortable({ label, kind: 'number', cell: (queue) => <Count value={queue[field]} /> }, field);
  const columns = [
    sortable(NAME, 'name'),
    ...COUNT_COLUMNS.map((column) => sortable(column, column.field)),
    rate('Sent/s', 'sent_per_s'),
    rate('Acked/s', 'acknowledged_per_s'),
    rate('Failed/s', 'failed_per_s'),
  ];
  const filters = (
    <>
      {unattended !== undefined && <a href={linkWith({ unattended: undefined, offset: undefined })}>Show all queues</a>}
      <input
        type="search"
        aria-label="Filter by name"
        placeholder="Filter by name"
        maxLength={NAME_LENGTH_MAX}
        value={search}
        onInput={(event) => go(linkWith({ search: event.currentTarget.value, offset: undefined }), { replace: true })}
        {...VERBATIM}
      />
    </>
  );
  const range = `${formatNumber(offset + 1)}–${formatNumber(offset + queues.length)} of `;
  return (
    <Card title={unattended === undefined ? 'Queues' : 'Queues without a worker'} actions={filters}>
      {queues.length === 0 ? (
        <Empty title="No queues to show">{search !== '' && `No name contains “${search}”.`}</Empty>
      ) : (
        <Table
          label="Queues"
          columns={columns}
          rows={queues.map((queue) => ({ ...queue, is_full: full.includes(queue.name) }))}
          keyOf={({ name }) => name}
        />
      )}
      {matches > 0 && (
        <Pager
          summary={(matches > queues.length && queues.length > 0 ? range : '') + plural(matches, 'queue')}
          previous={offset > 0 ? linkWith({ offset: Math.max(0, offset - PAGE_SIZE) || undefined }) : null}
          next={offset + PAGE_SIZE < matches ? linkWith({ offset: offset + PAGE_SIZE }) : null}
        />
      )}
    </Card>
  );
}

/** The queues of a key that may not monitor all of them, by name. */
export function PlainQueueList(): JSX.Element {
  const path = withQuery('queues', { after: place.value.query['from'], limit: PAGE_SIZE });
  const page = useGet<{ queues: Queue[]; next: string | null }>(path, { keeps_data: true });
  const links = usePageLinks(page.data?.next);
  const rowOf = ({ name, groups }: Queue): Row => ({
    name,
    paused_groups: groups.filter(({ paused }) => paused).map((group) => group.name),
    held_groups: groups.filter(({ held_until }) => held_until !== undefined).map((group) => group.name),
    groups_with_held_tenants: groups.flatMap(({ name, held_tenants }) =>
      held_tenants ? [{ name, held_tenants }] : [],
    ),
    unattended_groups: [],
    ...sumCounts(groups),
  });
  return (
    <Card title="Queues">
      <Loaded resource={page}>
        {({ queues }) => (
          <>
            {queues.length === 0 ? (
              <Empty title="No queues to show">None of the queues that your key covers exists yet.</Empty>
            ) : (
              <Table
                label="Queues"
                columns={[NAME, ...COUNT_COLUMNS]}
                rows={queues.map(rowOf)}
                keyOf={({ name }) => name}
              />
            )}
            <Pager summary={plural(queues.length, 'queue')} {...links} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function whichGroups(groups: readonly string[]): string {
  if (groups.length > 1) return `: ${groups.length} groups`;
  return groups[0] === 'default' ? '' : `: ${groups[0]}`;
}
