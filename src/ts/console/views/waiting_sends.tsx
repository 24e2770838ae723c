/** Shows and drops the messages that acks and schedules have sent, and that have not reached their queues. */
import type { JSX } from 'preact';
import { STUCK_SEND_MS } from '../../common/queue_api/waiting_sends.js';
import { queuePath, request, withQuery } from '../api.js';
import type { Message, Queue } from '../api_types.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { Empty, Loaded, Notice } from '../components/feedback.js';
import { Card } from '../components/layout.js';
import { BodyPreview, Time } from '../components/message_cells.js';
import { type Column, Pager, Table, usePageLinks } from '../components/table.js';
import { formatAge, plural } from '../format.js';
import { reloadAll, useGet } from '../resource.js';
import { linkTo, linkWith, place } from '../router.js';
import { may } from '../session.js';

const PAGE_SIZE = 25;

type WaitingSend = Message & { readonly target: string; readonly reason?: string };

/** Whether a send has waited so long in a queue that an operator should look. */
export function hasStuckSends(queue: Queue | undefined): boolean {
  return (queue?.oldest_waiting_send_age_ms ?? 0) >= STUCK_SEND_MS;
}

/** Warns of sends that are stuck. */
export function WaitingSendsNotice({ queue }: { queue: Queue }): JSX.Element | null {
  if (!hasStuckSends(queue)) return null;
  const { name, waiting_sends = 0, oldest_waiting_send_age_ms = 0 } = queue;
  return (
    <Notice tone="warning">
      <span>
        Acks, schedules or workflows have sent {plural(waiting_sends, 'message')} that no target queue has taken yet.
        The oldest has waited for {formatAge(oldest_waiting_send_age_ms)}.
      </span>
      {may('admin', name) && <a href={linkTo(queuePath(name, 'waiting-sends'))}>Show the waiting sends</a>}
    </Notice>
  );
}

/** The Waiting sends tab. Its list does not poll, so that no row moves under the pointer. */
export function WaitingSends({ queue: { name: queue } }: { queue: Queue }): JSX.Element {
  const { target, from } = place.value.query;
  const path = withQuery(queuePath(queue, 'waiting-sends'), { target, after: from, limit: PAGE_SIZE });
  const page = useGet<{ messages: WaitingSend[]; next: string | null }>(may('admin', queue) ? path : null, {
    poll_ms: null,
  });
  const links = usePageLinks(page.data?.next);
  if (!may('admin', queue)) return <Empty title="You have no right to see the waiting sends of this queue" />;
  const columns: Column<WaitingSend>[] = [
    {
      label: 'Message',
      kind: 'title',
      cell: (send) => (
        <div class="summary">
          <span>
            To{' '}
            <a href={linkWith({ target: send.target, from: undefined })} title="Show only the sends to this queue">
              {send.target}
            </a>
            {send.key !== undefined && `, key ${send.key}`}
          </span>
          <BodyPreview message={send} />
        </div>
      ),
    },
    { label: 'Why it waits', kind: 'wide', cell: ({ reason }) => reason && <div class="reason">{reason}</div> },
    { label: 'Since', cell: ({ sent_at }) => <Time instant={sent_at} /> },
    {
      label: 'Actions',
      kind: 'actions',
      cell: ({ id, target: to }) => (
        <DialogButton class="small" dialog={<Drop queue={queue} what={`a send to ${to}`} selection={{ ids: [id] }} />}>
          Drop
        </DialogButton>
      ),
    },
  ];
  const scope = target === undefined ? '' : ` to ${target}`;
  const actions = (
    <>
      {target !== undefined && <a href={linkWith({ target: undefined, from: undefined })}>Show all targets</a>}
      <button type="button" onClick={reloadAll}>
        Refresh
      </button>
      {(page.data?.messages.length ?? 0) > 0 && (
        <DialogButton
          dialog={<Drop queue={queue} what={`all waiting sends${scope}`} selection={{ all: true, target }} />}
        >
          Drop all
        </DialogButton>
      )}
    </>
  );
  return (
    <Card title={`Waiting sends${scope}`} actions={actions}>
      <Loaded resource={page}>
        {({ messages }) => (
          <>
            {messages.length === 0 ? (
              <Empty title={`No ${from ? 'further ' : ''}waiting sends`}>
                A send waits here while its target is full, missing or unavailable.
              </Empty>
            ) : (
              <Table label="Waiting sends" columns={columns} rows={messages} keyOf={({ id }) => id} />
            )}
            {(links.previous ?? links.next) !== null && (
              <Pager summary={`${plural(messages.length, 'send')} on this page`} {...links} />
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Drop({ queue, what, selection }: { queue: string; what: string; selection: object }): JSX.Element {
  const submit = async (): Promise<string> => {
    const { count } = await request<{ count: number }>('POST', queuePath(queue, 'waiting-sends', 'drop'), selection);
    return `Dropped ${plural(count, 'waiting send')}.`;
  };
  return (
    <FormDialog title={`Drop ${what}`} verb="Drop" confirm_name={queue} submit={submit}>
      <p>A dropped send is lost. If you leave it, it moves by itself once its target accepts it.</p>
    </FormDialog>
  );
}
