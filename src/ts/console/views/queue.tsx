/** The frame of a queue's views: its title, its tabs, and the dialog that sends a message. */
import type { JSX } from 'preact';
import { type Problem, queuePath, RequestError, request } from '../api.js';
import type { Queue } from '../api_types.js';
import { sumCounts } from '../components/counts.js';
import { DialogButton, Field, type FieldReader, FormDialog } from '../components/dialog.js';
import { Empty, Loaded, Notice } from '../components/feedback.js';
import { PageTitle, Tabs } from '../components/layout.js';
import { formatBytes, formatTime, parseDurationField, plural, sentence } from '../format.js';
import { useGet } from '../resource.js';
import { may, mayReadSome, readableGroups } from '../session.js';
import { DeadLetters } from './dead_letters.js';
import { GroupView } from './group.js';
import { Groups } from './groups.js';
import { MessageView } from './message.js';
import { Messages } from './messages.js';
import { SettingsView } from './settings.js';

/** A queue. `tab` and `id` are the rest of the URL's path. */
export function QueueView({ name, tab, id }: { name: string; tab: string; id: string | undefined }): JSX.Element {
  const resource = useGet<Queue>(queuePath(name));
  const { data: queue } = resource;
  const tabs = [
    { label: 'Summary', path: queuePath(name) },
    ...(mayReadSome(name)
      ? [
          { label: 'Messages', path: queuePath(name, 'messages') },
          {
            label: 'Dead letters',
            path: queuePath(name, 'dead-letters'),
            count: sumCounts(queue ? readableGroups(queue) : []).dead,
          },
        ]
      : []),
    { label: 'Settings', path: queuePath(name, 'settings') },
  ];
  return (
    <>
      <PageTitle title={name} is_queue detail={queue === undefined ? '\u00a0' : describe(queue)}>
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
  if (tab === 'settings') return <SettingsView queue={queue} />;
  if (tab !== 'messages' && tab !== 'dead-letters') return <Empty title="The console has no page at this address" />;
  if (!mayReadSome(queue.name)) return <Empty title="Your key has no right to read the messages of this queue" />;
  if (queue.pub_id !== undefined && queue.groups.every(({ consumes_by }) => consumes_by === 'cursor')) {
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
  return id === undefined ? <Messages queue={queue} /> : <MessageView key={id} queue={queue} id={id} />;
}

function describe({ pub_id, partitions, groups, sent, bytes, history_since }: Queue): string {
  const facts = [
    pub_id !== undefined && 'From the configuration files',
    plural(partitions, 'partition'),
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
      body: field('body'),
      ...(field('key') !== '' && { key: field('key') }),
      ...(field('delay') !== '' && { delay_ms: parseDurationField(field('delay'), 'The delay') }),
      ...(field('headers').trim() !== '' && { headers: parseHeaders(field('headers')) }),
    };
    const reply = await request<{ results: [{ error?: Problem }] }>('POST', queuePath(queue, 'messages'), {
      messages: [message],
    });
    const [{ error }] = reply.results;
    if (error !== undefined) throw new RequestError(error);
    return 'Sent the message.';
  };
  return (
    <FormDialog title={`Send a message to ${queue}`} verb="Send" submit={submit}>
      <label class="field">
        <span>Body</span>
        <textarea name="body" rows={6} spellcheck={false} placeholder='{"hello": "world"}' />
        <small>The queue's workers receive this message like any other.</small>
      </label>
      <div class="field-grid">
        <Field label="Key" name="key" placeholder="None" />
        <Field label="Delay" name="delay" placeholder="For example 30s" />
      </div>
      <label class="field">
        <span>Headers</span>
        <textarea name="headers" rows={2} spellcheck={false} placeholder="name: value" />
      </label>
    </FormDialog>
  );
}

function parseHeaders(text: string): Record<string, string> {
  const lines = text.split('\n').filter((line) => line.trim() !== '');
  return Object.fromEntries(
    lines.map((line) => {
      const colon = line.indexOf(':');
      if (colon < 1) throw new Error('Write each header on its own line, as name: value.');
      return [line.slice(0, colon).trim(), line.slice(colon + 1).trim()];
    }),
  );
}
