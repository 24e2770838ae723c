/** The summary of a queue: its counts, its charts, and its groups with their actions. */
import type { JSX } from 'preact';
import { queuePath, request } from '../api.js';
import type { Group, Queue, QueueStatsJson } from '../api_types.js';
import { Charts } from '../components/charts.js';
import { BlockedKeysBadge, CountTiles, countColumns, HoldBadges, sumCounts } from '../components/counts.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { Badge, Empty, Loaded } from '../components/feedback.js';
import { Choice, Field, type FieldReader, nameIn } from '../components/fields.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Table } from '../components/table.js';
import { FieldError } from '../field_error.js';
import { plural } from '../format.js';
import { useGet } from '../resource.js';
import { mayList } from '../rights.js';
import { linkTo } from '../router.js';
import { may } from '../session.js';
import { GroupActions } from './group_actions.js';
import { KindsField, readKinds } from './group_kinds.js';
import { PushBadge } from './push.js';
import { Sources } from './sources.js';

/** The first tab of a queue. */
export function Groups({ queue: { name: queue, groups, pub_id, unmatched } }: { queue: Queue }): JSX.Element {
  const stats = useGet<QueueStatsJson>(may('monitor', queue) ? queuePath(queue, 'stats') : null);
  const columns: (Column<Group> | false)[] = [
    {
      label: 'Group',
      kind: 'title',
      cell: ({ name, paused, consumes_by, pushes, blocked_keys, kinds, ...holds }) => (
        <>
          {consumes_by === 'lease' && may('monitor', queue) ? (
            <a href={linkTo(queuePath(queue, 'groups', name))}>{name}</a>
          ) : (
            <strong>{name}</strong>
          )}
          {consumes_by === 'cursor' && <Badge tone="neutral">By cursor</Badge>}
          {pushes && <PushBadge queue={queue} group={name} />}
          {kinds && <Badge tone="neutral">{plural(kinds.length, 'kind')}</Badge>}
          {paused && <Badge tone="neutral">Paused</Badge>}
          <HoldBadges {...holds} />
          <BlockedKeysBadge count={blocked_keys} />
          {stats.data?.queue.unattended_groups.includes(name) && <Badge tone="warning">No worker</Badge>}
        </>
      ),
    },
    {
      label: 'Workers',
      kind: 'number',
      cell: ({ workers, consumes_by }) => <Count value={consumes_by === 'lease' ? workers : undefined} />,
    },
    ...countColumns<Group>(({ name, consumes_by }) =>
      consumes_by === 'lease' && mayList(queue, name)
        ? linkTo(queuePath(queue, 'dead-letters'), { group: name })
        : null,
    ),
    may('operate', queue) &&
      groups.some(({ consumes_by }) => consumes_by === 'lease') && {
        label: 'Actions',
        kind: 'actions',
        cell: (group) => group.consumes_by === 'lease' && <GroupActions queue={queue} group={group} />,
      },
  ];
  const add = may('admin', queue) && (
    <DialogButton class="small" dialog={<NewGroup queue={queue} may_filter={pub_id === undefined} />}>
      Add a group
    </DialogButton>
  );
  return (
    <>
      <CountTiles counts={groups.length > 0 ? sumCounts(groups) : (stats.data?.queue ?? {})} unmatched={unmatched} />
      {may('monitor', queue) && <Loaded resource={stats}>{({ history }) => <Charts history={history} />}</Loaded>}
      <Card title="Groups" actions={add}>
        {groups.length === 0 ? (
          <Empty title="No groups">The queue keeps its messages until a group is added.</Empty>
        ) : (
          <Table label="Groups" columns={columns} rows={groups} keyOf={({ name }) => name} />
        )}
      </Card>
      {pub_id === undefined && may('send', queue) && <Sources queue={queue} />}
    </>
  );
}

function NewGroup({ queue, may_filter }: { queue: string; may_filter: boolean }): JSX.Element {
  const submit = async (field: FieldReader): Promise<string> => {
    const name = nameIn(field);
    // For an existing group, the PUT would replace its filter.
    const { groups } = await request<Queue>('GET', queuePath(queue));
    if (groups.some((group) => group.name === name))
      throw new FieldError('name', `The queue already has a group ${name}.`);
    await request('PUT', queuePath(queue, 'groups', name), { start: field('start'), kinds: readKinds(field) });
    return `Added the group ${name}.`;
  };
  return (
    <FormDialog title={`Add a group to ${queue}`} verb="Add" submit={submit}>
      <p>Each group receives the messages of the queue, independently of the other groups.</p>
      <Field label="Name" name="name" api_fields="group" required />
      <Choice
        label="Start with"
        name="start"
        choices={{ earliest: 'The oldest stored message', latest: 'The next message that is sent' }}
      />
      {may_filter && <KindsField />}
    </FormDialog>
  );
}
