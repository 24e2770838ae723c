/** The tenants of a group, largest backlog first. */
import type { JSX } from 'preact';
import { queuePath, withQuery } from '../api.js';
import { DialogButton } from '../components/dialog.js';
import { Empty, Loaded } from '../components/feedback.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Pager, Table, usePageLinks } from '../components/table.js';
import { plural } from '../format.js';
import { SLOW_POLL_MS, useGet } from '../resource.js';
import { linkTo, place } from '../router.js';
import { may } from '../session.js';
import { Purge } from './group_actions.js';

const PAGE_SIZE = 10;

type Tenant = { readonly name: string } & Readonly<Record<'ready' | 'in_flight' | 'delayed', number>>;

/** The card of a group's tenants. */
export function Tenants({ queue, group }: { queue: string; group: string }): JSX.Element {
  const path = withQuery(queuePath(queue, 'tenants'), { group, limit: PAGE_SIZE, after: place.value.query['from'] });
  const page = useGet<{ tenants: Tenant[]; next: string | null }>(path, { poll_ms: SLOW_POLL_MS });
  const links = usePageLinks(page.data?.next);
  const columns: (Column<Tenant> | false)[] = [
    {
      label: 'Tenant',
      kind: 'title',
      cell: ({ name }) => {
        if (name === '') return <span class="faint">Without a tenant</span>;
        const link = linkTo(queuePath(queue, 'messages'), { group, tenant: name });
        return may('read', queue, group) ? <a href={link}>{name}</a> : <strong>{name}</strong>;
      },
    },
    { label: 'Ready', kind: 'number', cell: ({ ready }) => <Count value={ready} /> },
    { label: 'In flight', kind: 'number', cell: ({ in_flight }) => <Count value={in_flight} /> },
    { label: 'Retrying or waiting', kind: 'number', cell: ({ delayed }) => <Count value={delayed} /> },
    may('admin', queue) && {
      label: 'Actions',
      kind: 'actions',
      cell: ({ name }) =>
        name !== '' && (
          <DialogButton class="small" dialog={<Purge queue={queue} group={group} tenant={name} />}>
            Purge
          </DialogButton>
        ),
    },
  ];
  return (
    <Card title="Largest tenants">
      <Loaded resource={page}>
        {({ tenants }) => (
          <>
            {tenants.length === 0 ? (
              <Empty title="No tenants">None of the group's waiting messages has a tenant.</Empty>
            ) : (
              <Table label="Tenants" columns={columns} rows={tenants} keyOf={({ name }) => name} />
            )}
            {(links.previous ?? links.next) !== null && (
              <Pager summary={`${plural(tenants.length, 'tenant')} on this page`} {...links} />
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}
