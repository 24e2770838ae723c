/** The frame of a queue's views: its title, its tabs, and the dialog that sends a message. */
import type { JSX } from 'preact';
import { describeHistoryCut } from '../../common/queue_api/history_limits.js';
import { queuePath, request } from '../api.js';
import type { Queue } from '../api_types.js';
import { ContentFields, readContent } from '../components/content_fields.js';
import { sumCounts } from '../components/counts.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { Empty, Loaded, Notice } from '../components/feedback.js';
import { Field, type FieldReader } from '../components/fields.js';
import { PageTitle, Tabs } from '../components/layout.js';
import { formatBytes, formatTime, parseDurationField, plural, sentence } from '../format.js';
import { useGet } from '../resource.js';
import { listableGroups, mayListSome } from '../rights.js';
import { place } from '../router.js';
import { may, mayReadSome, readableGroups } from '../session.js';
import { BlockedKeysNotice } from './blocked_keys.js';
import { DeadLetters } from './dead_letters.js';
import { GroupView } from './group.js';
import { Groups } from './groups.js';
import { MemoryNotice } from './memory.js';
import { MessageView } from './message.js';
import { Messages } from './messages.js';
import { maySeeSchedules, Schedules } from './schedules.js';
import { SearchBox, SearchResults } from './search.js';
import { SettingsView } from './settings.js';
import { hasStuckSends, WaitingSends, WaitingSendsNotice } from './waiting_sends.js';

/** A queue. `tab` and `id` are the rest of the URL's path. */
export function QueueView({ name, tab, id }: { name: string; tab: string; id: string | undefined }): JSX.Element {
  const resource = useGet<Queue>(queuePath(name));
  const { data: queue } = resource;
  const shown_group = tab === 'groups' ? id : place.value.query['group'];
  const tabs = [
    { label: 'Summary', path: queuePath(name) },
    ...(mayListSome(name)
      ? [
          { label: 'Messages', path: queuePath(name, 'messages') },
          {
            label: 'Dead letters',
            path: queuePath(name, 'dead-letters'),
            count: sumCounts(queue ? listableGroups(queue) : []).dead,
          },
        ]
      : []),
    ...(maySeeSchedules(name) && queue?.pub_id === undefined
      ? [{ label: 'Schedules', path: queuePath(name, 'schedules') }]
      : []),
    ...(may('admin', name) && (tab === 'waiting-sends' || hasStuckSends(queue))
      ? [{ label: 'Waiting sends', path: queuePath(name, 'waiting-sends'), count: queue?.waiting_sends }]
      : []),
    { label: 'Settings', path: queuePath(name, 'settings') },
  ];
  return (
    <>
      <PageTitle title={name} is_queue detail={queue === undefined ? '\u00a0' : describe(queue)}>
        {queue !== undefined && mayReadSome(name) && !hasOnlyCursors(queue) && (
          <SearchBox queue={name} group={readableGroups(queue).find((group) => group.name === shown_group)?.name} />
        )}
        {queue !== undefined && may('send', name) && (
          <DialogButton class="primary" dialog={<SendMessage queue={name} />}>
            Send a message
          </DialogButton>
        )}
      </PageTitle>
      {(queue !== undefined || resource.error === undefined) && (
        <Tabs
          label="Queue"
          tabs={tabs}
          current={tab === '' || tab === 'groups' ? queuePath(name) : queuePath(name, tab)}
        />
      )}
      <Loaded resource={resource}>
        {(loaded) => (
          <>
            {loaded.counts_error && (
              <Notice tone="warning">The counts are missing. {sentence(loaded.counts_error.detail)}</Notice>
            )}
            {may('monitor') && <MemoryNotice queue={loaded.name} />}
            {tab !== 'waiting-sends' && <WaitingSendsNotice queue={loaded} />}
            <BlockedKeysNotice queue={loaded} has_link={tab !== 'dead-letters'} />
            {tab === 'dead-letters' && <CursorDeadLettersNotice queue={loaded} />}
            {['', 'groups', 'settings'].includes(tab) && <HistoryCutNotice queue={loaded} />}
            <TabContent queue={loaded} tab={tab} id={id} />
          </>
        )}
      </Loaded>
    </>
  );
}

function TabContent({ queue, tab, id }: { queue: Queue; tab: string; id: string | undefined }): JSX.Element {
  if (tab === '') return <Groups queue={queue} />;
  if (tab === 'groups' && id !== undefined) return <GroupView key={id} queue={queue} name={id} />;
  if (tab === 'schedules') return <Schedules queue={queue} />;
  if (tab === 'waiting-sends') return <WaitingSends queue={queue} />;
  if (tab === 'settings') return <SettingsView queue={queue} />;
  if (!['messages', 'dead-letters', 'search'].includes(tab))
    return <Empty title="The console has no page at this address" />;
  if (!(tab === 'search' ? mayReadSome : mayListSome)(queue.name))
    return <Empty title="You have no right to read the messages of this queue" />;
  if (hasOnlyCursors(queue)) {
    return (
      <div class="card">
        <Empty title="The groups of this queue consume by cursor">
          The console cannot show their messages or dead letters. To see what producers send, add a group on the Summary
          tab.
        </Empty>
      </div>
    );
  }
  if (tab === 'dead-letters') return <DeadLetters queue={queue} />;
  if (tab === 'search') return <SearchResults queue={queue} />;
  return id === undefined ? <Messages queue={queue} /> : <MessageView key={id} queue={queue} id={id} />;
}

/** The list of queues links to the Dead letters tab with a count that includes these. */
function CursorDeadLettersNotice({ queue: { pub_id, groups } }: { queue: Queue }): JSX.Element | null {
  const { dead } = sumCounts(groups.filter(({ consumes_by }) => consumes_by === 'cursor'));
  return dead ? (
    <Notice tone="warning">
      The groups that consume by cursor have {plural(dead, 'dead letter')}: see{' '}
      <code>store_tool_main dead-letters list --pub {pub_id}</code>.
    </Notice>
  ) : null;
}

function HistoryCutNotice({ queue: { history_cut_by, history_cut_at } }: { queue: Queue }): JSX.Element | null {
  if (history_cut_by === undefined || history_cut_at === undefined) return null;
  return <Notice tone="warning">{describeHistoryCut(history_cut_by, formatTime(history_cut_at))}</Notice>;
}

function hasOnlyCursors({ pub_id, groups }: Queue): boolean {
  return pub_id !== undefined && groups.every(({ consumes_by }) => consumes_by === 'cursor');
}

function describe({ pub_id, partitions, placement, groups, sent, bytes, history_since }: Queue): string {
  const stores = new Set(placement).size;
  const facts = [
    pub_id !== undefined && 'From the configuration files',
    plural(partitions, 'partition') + (stores > 1 ? ` on ${stores} stores` : ''),
    plural(groups.length, 'group'),
    sent !== undefined && `${plural(sent, 'message')} sent`,
    bytes && `${formatBytes(bytes)} waiting`,
    history_since && `history since ${formatTime(history_since)}`,
  ];
  return facts.filter(Boolean).join(' · ');
}

function SendMessage({ queue }: { queue: string }): JSX.Element {
  const submit = async (field: FieldReader): Promise<string> => {
    const message = {
      ...readContent(field),
      ...(field('delay') !== '' && { delay_ms: parseDurationField(field('delay'), 'The delay', 'delay') }),
    };
    await request('POST', queuePath(queue, 'messages'), { messages: [message] });
    return 'Sent the message.';
  };
  return (
    <FormDialog title={`Send a message to ${queue}`} verb="Send" submit={submit}>
      <p>The queue's workers receive this message like any other.</p>
      <ContentFields>
        <Field label="Delay" name="delay" api_fields="delay_ms" placeholder="For example 30s" />
      </ContentFields>
    </FormDialog>
  );
}
