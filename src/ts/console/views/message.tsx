/** One message: its state in each group, its properties and its body. */
import type { JSX } from 'preact';
import { queuePath, request } from '../api.js';
import type { Message, MessageStatus } from '../api_types.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { Loaded } from '../components/feedback.js';
import { Card, Facts } from '../components/layout.js';
import { MessageBody } from '../components/message_body.js';
import { StateBadge, Time } from '../components/message_cells.js';
import { type Column, Count, Table } from '../components/table.js';
import { NONE, plural } from '../format.js';
import { useGet } from '../resource.js';
import { go, linkTo } from '../router.js';
import { may } from '../session.js';
import { DeadLetterActions } from './dead_letters.js';

/** The view of a message. It polls, so the user can watch a redriven message being handled. */
export function MessageView({ queue, id }: { queue: string; id: string }): JSX.Element {
  const resource = useGet<Message & { groups: MessageStatus[] }>(queuePath(queue, 'messages', id));
  const is_admin = may('admin', queue);
  const has_dead = resource.data?.groups.some(({ state }) => state === 'dead') ?? false;
  const columns: (Column<MessageStatus> | false)[] = [
    { label: 'Group', kind: 'title', cell: ({ group }) => <strong>{group || 'No group'}</strong> },
    { label: 'State', cell: ({ state }) => <StateBadge state={state} /> },
    {
      label: 'Attempts',
      kind: 'number',
      cell: ({ state, attempts }) => <Count value={state === 'settled' ? undefined : attempts} />,
    },
    has_dead && {
      label: 'Last error',
      kind: 'wide',
      cell: ({ reason }) => reason && <div class="reason">{reason}</div>,
    },
    has_dead &&
      is_admin && {
        label: 'Actions',
        kind: 'actions',
        cell: ({ state, group }) => state === 'dead' && <DeadLetterActions queue={queue} letters={[{ id, group }]} />,
      },
  ];
  return (
    <Loaded resource={resource}>
      {(message) => (
        <>
          <Card
            title="Message"
            actions={
              is_admin &&
              message.groups.some(({ state }) => state !== 'settled') && (
                <DialogButton class="small" dialog={<DeleteMessage queue={queue} id={id} />}>
                  Delete the message
                </DialogButton>
              )
            }
          >
            <Facts facts={factsOf(queue, message)} />
          </Card>
          <Card title="Delivery">
            <Table label="Delivery" columns={columns} rows={message.groups} keyOf={({ group }) => group} />
          </Card>
          <MessageBody message={message} />
          <HeaderList message={message} />
        </>
      )}
    </Loaded>
  );
}

function factsOf(queue: string, { id, key, sent_at, dedup_id, origin }: Message): [string, JSX.Element | string][] {
  const facts: [string, JSX.Element | string][] = [
    ['ID', <code>{id}</code>],
    ['Key', key === undefined ? NONE : <a href={linkTo(queuePath(queue, 'messages'), { key })}>{key}</a>],
    ['Sent', <Time instant={sent_at} />],
  ];
  if (dedup_id !== undefined) facts.push(['Deduplication ID', <code>{dedup_id}</code>]);
  if (origin !== undefined) {
    facts.push([
      'Failed in',
      `Queue ${origin.queue}, group ${origin.group}, after ${plural(origin.attempts, 'attempt')}`,
    ]);
    facts.push(['Last error', <div class="reason">{origin.reason}</div>]);
  }
  return facts;
}

function HeaderList({ message: { headers, headers_base64 = {} } }: { message: Message }): JSX.Element | null {
  const encoded = Object.entries(headers_base64).map(([name, value]) => [`${name} (base64)`, value] as const);
  const all = [...Object.entries(headers), ...encoded];
  if (all.length === 0) return null;
  return (
    <Card title="Headers">
      <Facts facts={all.map(([name, value]) => [name, <code>{value}</code>])} />
    </Card>
  );
}

function DeleteMessage({ queue, id }: { queue: string; id: string }): JSX.Element {
  const submit = async (): Promise<string> => {
    await request('DELETE', queuePath(queue, 'messages', id));
    go(linkTo(queuePath(queue, 'messages')), { replace: true });
    return 'Deleted the message.';
  };
  return (
    <FormDialog title="Delete the message" verb="Delete" confirm_name={queue} submit={submit}>
      <p>This removes the message for all groups. A worker that already holds it may still handle it.</p>
    </FormDialog>
  );
}
