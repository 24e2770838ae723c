/** The tables of queues. The server filters, sorts and pages them, and the URL holds these choices. */

import type { JSX } from 'preact';
import { NAME_LENGTH_MAX } from '../../common/queue_api/api_limits.js';
import { STUCK_SEND_MS } from '../../common/queue_api/waiting_sends.js';
import { type Query, queuePath, withQuery } from '../api.js';
import type { ClusterJson, GroupCounts, Queue, QueueSummaryJson, StatsJson } from '../api_types.js';
import { BlockedKeysBadge, countColumns, sumCounts } from '../components/counts.js';
import { Badge, Empty, Loaded } from '../components/feedback.js';
import { VERBATIM } from '../components/fields.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Pager, Table, usePageLinks } from '../components/table.js';
import { formatNumber, plural } from '../format.js';
import { useGet } from '../resource.js';
import { mayListSome } from '../rights.js';
import { go, linkTo, linkWith, place } from '../router.js';
import { fullQueues } from './memory.js';
import { HeldTenantsBadge } from './tenants.js';
import { STOPS } from './warnings.js';

const PAGE_SIZE = 25;

type Row = GroupCounts &
  Pick<
    QueueSummaryJson,
    | 'name'
    | 'paused_groups'
    | 'held_groups'
    | 'groups_with_held_tenants'
    | 'unattended_groups'
    | 'needs_group'
    | 'oldest_waiting_send_age_ms'
  > & { readonly is_full?: boolean; readonly down_receivers?: readonly string[] };

const NAME: Column<Row> = {
  label: 'Queue',
  kind: 'title',
  cell: ({
    name,
    paused_groups,
    held_groups = [],
    groups_with_held_tenants = [],
    unattended_groups,
    needs_group,
    oldest_waiting_send_age_ms,
    is_full,
    down_receivers = [],
    blocked_keys,
  }) => (
    <>
      <a href={linkTo(queuePath(name))}>{name}</a>
      {is_full && <Badge tone="bad">Refuses sends: memory</Badge>}
      {down_receivers.length > 0 && <Badge tone="bad">Receiver down{whichGroups(down_receivers)}</Badge>}
      {needs_group && <Badge tone="warning">No group</Badge>}
      {oldest_waiting_send_age_ms >= STUCK_SEND_MS && <Badge tone="warning">Sends wait</Badge>}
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
  const { query } = place.value;
  const names = ['sort', 'order', 'offset', ...STOPS.map(({ name }) => name)];
  return {
    ...Object.fromEntries(names.map((name) => [name, query[name]])),
    search: query['search']?.trim(),
    limit: PAGE_SIZE,
  };
}

/** The queues with their counts and rates. `cluster` names those that are full, or whose push receiver is down. */
export function QueueList(props: { stats: StatsJson; cluster: ClusterJson | undefined }): JSX.Element {
  const { queues, matches } = props.stats;
  const { search = '', sort = 'name', order = 'asc', offset: offset_text } = place.value.query;
  const stop = STOPS.find(({ name }) => place.value.query[name] !== undefined);
  const full = fullQueues(props.cluster);
  const receivers = props.cluster?.failing_webhooks.groups ?? [];
  const rows = queues.map((queue) => ({
    ...queue,
    is_full: full.includes(queue.name),
    down_receivers: receivers.filter((each) => each.queue === queue.name).map(({ group }) => group),
  }));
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
      {stop !== undefined && <a href={linkWith({ [stop.name]: undefined, offset: undefined })}>Show all queues</a>}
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
    <Card title={stop?.title ?? 'Queues'} actions={filters}>
      {queues.length === 0 ? (
        <Empty title="No queues to show">{search !== '' && `No name contains “${search}”.`}</Empty>
      ) : (
        <Table label="Queues" columns={columns} rows={rows} keyOf={({ name }) => name} />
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
  const rowOf = ({ name, groups, bytes, oldest_waiting_send_age_ms = 0 }: Queue): Row => ({
    name,
    paused_groups: groups.filter(({ paused }) => paused).map((group) => group.name),
    held_groups: groups.filter(({ held_until }) => held_until !== undefined).map((group) => group.name),
    groups_with_held_tenants: groups.flatMap(({ name, held_tenants }) =>
      held_tenants ? [{ name, held_tenants }] : [],
    ),
    unattended_groups: [],
    needs_group: groups.length === 0 && Boolean(bytes),
    oldest_waiting_send_age_ms,
    // Only the statistics count the messages of a queue without groups.
    ...(groups.length > 0 && sumCounts(groups)),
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
