/** The summary of a queue: its counts, its charts, and its groups with their actions. */
import type { JSX } from 'preact';
import { queuePath, request } from '../api.js';
import type { Group, Queue, QueueStatsJson } from '../api_types.js';
import { Charts } from '../components/charts.js';
import { CountTiles, countColumns, sumCounts } from '../components/counts.js';
import { DialogButton, Field, type FieldReader, FormDialog, TimeField } from '../components/dialog.js';
import { act, Badge, Empty, Loaded } from '../components/feedback.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Table } from '../components/table.js';
import { plural } from '../format.js';
import { useGet } from '../resource.js';
import { go, linkTo } from '../router.js';
import { may } from '../session.js';

/** The time that the replay dialog proposes lies this far back. */
const REPLAY_DEFAULT_MS = 3_600_000;

interface GroupProps {
  readonly queue: string;
  readonly group: Group;
}

/** The first tab of a queue. */
export function Groups({ queue: { name: queue, groups } }: { queue: Queue }): JSX.Element {
  const stats = useGet<QueueStatsJson>(may('monitor', queue) ? queuePath(queue, 'stats') : null);
  const is_admin = may('admin', queue);
  const columns: (Column<Group> | false)[] = [
    {
      label: 'Group',
      kind: 'title',
      cell: ({ name, paused, consumes_by }) => (
        <>
          {consumes_by === 'lease' && may('monitor', queue) ? (
            <a href={linkTo(queuePath(queue, 'groups', name))}>{name}</a>
          ) : (
            <strong>{name}</strong>
          )}
          {consumes_by === 'cursor' && <Badge tone="neutral">By cursor</Badge>}
          {paused && <Badge tone="neutral">Paused</Badge>}
          {stats.data?.queue.unattended_groups.includes(name) && <Badge tone="warning">No worker</Badge>}
        </>
      ),
    },
    {
      label: 'Workers',
      kind: 'number',
      cell: ({ workers, consumes_by }) => <Count value={consumes_by === 'lease' ? workers : undefined} />,
    },
    ...countColumns<Group>(({ name }) =>
      may('read', queue, name) ? linkTo(queuePath(queue, 'dead-letters'), { group: name }) : null,
    ),
    is_admin &&
      groups.some(({ consumes_by }) => consumes_by === 'lease') && {
        label: 'Actions',
        kind: 'actions',
        cell: (group) => group.consumes_by === 'lease' && <GroupActions queue={queue} group={group} />,
      },
  ];
  const add = is_admin && (
    <DialogButton class="small" dialog={<NewGroup queue={queue} />}>
      Add a group
    </DialogButton>
  );
  return (
    <>
      <CountTiles counts={sumCounts(groups)} />
      {may('monitor', queue) && <Loaded resource={stats}>{({ history }) => <Charts history={history} />}</Loaded>}
      <Card title="Groups" actions={add}>
        {groups.length === 0 ? (
          <Empty title="No groups">The queue keeps its messages until a group is added.</Empty>
        ) : (
          <Table label="Groups" columns={columns} rows={groups} keyOf={({ name }) => name} />
        )}
      </Card>
    </>
  );
}

/** The buttons that pause, replay, purge and delete a group. */
export function GroupActions({ queue, group }: GroupProps): JSX.Element {
  const { name, paused } = group;
  const toggle = async (): Promise<string> => {
    await request('POST', queuePath(queue, 'groups', name, paused ? 'resume' : 'pause'));
    return `${paused ? 'Resumed' : 'Paused'} the group ${name}.`;
  };
  return (
    <div class="actions">
      <button type="button" class="small" onClick={act(toggle)}>
        {paused ? 'Resume' : 'Pause'}
      </button>
      <DialogButton class="small" dialog={<Replay queue={queue} group={group} />}>
        Replay
      </DialogButton>
      <DialogButton class="small" dialog={<Purge queue={queue} group={group} />}>
        Purge
      </DialogButton>
      <DialogButton class="small" dialog={<DeleteGroup queue={queue} group={group} />}>
        Delete
      </DialogButton>
    </div>
  );
}

function Replay({ queue, group: { name } }: GroupProps): JSX.Element {
  const submit = async (field: FieldReader): Promise<string> => {
    const since = new Date(field('since')).toISOString();
    const { count } = await request<{ count: number }>('POST', queuePath(queue, 'groups', name, 'replay'), { since });
    return `Replayed ${plural(count, 'message')}.`;
  };

  return (
    <FormDialog title={`Replay the group ${name}`} verb="Replay" confirm_name={queue} submit={submit}>
      <p>The group's workers receive again every message since this time that is still in the queue's history.</p>
      <TimeField label="Since" name="since" initial={Date.now() - REPLAY_DEFAULT_MS} />
    </FormDialog>
  );
}

function Purge({ queue, group: { name } }: GroupProps): JSX.Element {
  const submit = async (): Promise<string> => {
    const { count } = await request<{ count: number }>('POST', queuePath(queue, 'groups', name, 'purge'));
    return `Purged ${plural(count, 'message')}.`;
  };
  return (
    <FormDialog title={`Purge the group ${name}`} verb="Purge" confirm_name={queue} submit={submit}>
      <p>This discards the messages that the group has not settled, including those in flight. Dead letters stay.</p>
    </FormDialog>
  );
}

function DeleteGroup({ queue, group: { name } }: GroupProps): JSX.Element {
  const submit = async (): Promise<string> => {
    await request('DELETE', queuePath(queue, 'groups', name));
    go(linkTo(queuePath(queue)), { replace: true });
    return `Deleted the group ${name}.`;
  };
  return (
    <FormDialog title={`Delete the group ${name}`} verb="Delete" confirm_name={queue} submit={submit}>
      <p>This deletes the group with its backlog and its dead letters. It cannot be undone.</p>
    </FormDialog>
  );
}

function NewGroup({ queue }: { queue: string }): JSX.Element {
  const submit = async (field: FieldReader): Promise<string> => {
    const name = field('name');
    // For an existing group, the PUT would remove the settings that it overrides.
    const { groups } = await request<Queue>('GET', queuePath(queue));
    if (groups.some((group) => group.name === name)) throw new Error(`The queue already has a group ${name}.`);
    await request('PUT', queuePath(queue, 'groups', name), { start: field('start') });
    return `Added the group ${name}.`;
  };
  return (
    <FormDialog title={`Add a group to ${queue}`} verb="Add" submit={submit}>
      <p>Each group receives every message of the queue, independently of the other groups.</p>
      <Field label="Name" name="name" required />
      <label class="field">
        <span>Start with</span>
        <select name="start">
          <option value="earliest">The oldest stored message</option>
          <option value="latest">The next message that is sent</option>
        </select>
      </label>
    </FormDialog>
  );
}
