/** Shows and changes the settings of a queue, and deletes it. */

import type { JSX } from 'preact';
import { formatDuration } from '../../common/duration.js';
import { queuePath, request } from '../api.js';
import type { Group, Queue, Settings } from '../api_types.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { Notice } from '../components/feedback.js';
import { Choice, Field, type FieldReader } from '../components/fields.js';
import { Card, Facts } from '../components/layout.js';
import { Time, TimeFromNow } from '../components/message_cells.js';
import { formatBytes, parseDurationField } from '../format.js';
import { go, linkTo } from '../router.js';
import { may } from '../session.js';

interface Setting {
  readonly name: keyof Settings;
  readonly label: string;
  readonly meaning: string;
  /** Whether an empty field turns the setting off. */
  readonly is_optional?: boolean;
}

const GROUP_SETTINGS = [
  { name: 'lease_ms', label: 'Lease', meaning: 'How long a worker may hold a message.' },
  {
    name: 'max_attempts',
    label: 'Maximum attempts',
    meaning: 'Failed deliveries before a dead letter; 0 is unlimited.',
  },
  { name: 'backoff_min_ms', label: 'First backoff', meaning: 'The wait before the first retry.' },
  { name: 'backoff_max_ms', label: 'Longest backoff', meaning: 'The wait doubles up to this limit.' },
  { name: 'rate_per_s', label: 'Rate limit', meaning: 'Deliveries per second to each group.', is_optional: true },
  {
    name: 'tenant_concurrency',
    label: 'Tenant concurrency',
    meaning: 'Messages of one tenant in flight in each group.',
    is_optional: true,
  },
  {
    name: 'tenant_rate_per_s',
    label: 'Tenant rate limit',
    meaning: 'Deliveries per second of one tenant to each group.',
    is_optional: true,
  },
] as const satisfies readonly Setting[];

const SETTINGS: readonly Setting[] = [
  ...GROUP_SETTINGS,
  { name: 'delay_ms', label: 'Default delay', meaning: 'The delay of a message that sets none.' },
  { name: 'dedup_window_ms', label: 'Deduplication window', meaning: 'How long a deduplication ID counts.' },
  { name: 'history_ms', label: 'History', meaning: 'How long a message and its status stay available.' },
  { name: 'retention_ms', label: 'Retention', meaning: 'Older unconsumed messages expire.', is_optional: true },
  { name: 'max_bytes', label: 'Maximum bytes', meaning: 'A queue of this size refuses sends.', is_optional: true },
  {
    name: 'dead_letter_queue',
    label: 'Dead-letter queue',
    meaning: 'Dead letters move to this queue.',
    is_optional: true,
  },
  { name: 'keep_results', label: 'Keep results', meaning: "Whether the SDK stores a handler's return value." },
];

/** The Settings tab. */
export function SettingsView({ queue }: { queue: Queue }): JSX.Element {
  const { name, pub_id, partitions, created_at, tags, groups, history_since, history_bytes = 0 } = queue;
  const can_change = may('admin', name) && pub_id === undefined;
  const actions = can_change && (
    <>
      <DialogButton class="small" dialog={<EditSettings queue={queue} />}>
        Edit
      </DialogButton>
      <DialogButton class="small" dialog={<DeleteQueue queue={name} />}>
        Delete the queue
      </DialogButton>
    </>
  );
  const facts: [string, JSX.Element | string][] = [
    ['Partitions', String(partitions)],
    ['Placement', <Placement queue={queue} />],
    ...SETTINGS.map((setting): [string, JSX.Element] => [
      setting.label,
      <div class="setting">
        <span>{textOf(setting, queue[setting.name]) || 'None'}</span>
        <span class="faint">{setting.meaning}</span>
      </div>,
    ]),
    ...Object.entries(tags).map(([tag, value]): [string, string] => [`Tag ${tag}`, value]),
  ];
  if (history_since !== undefined) {
    facts.push([
      'History reaches back to',
      <>
        <TimeFromNow instant={history_since} />, and takes {formatBytes(history_bytes)}
      </>,
    ]);
  }
  if (created_at !== undefined) facts.push(['Created', <Time instant={created_at} />]);
  return (
    <>
      {pub_id !== undefined && (
        <Notice tone="info">
          This queue is pub {pub_id} of the configuration files. The settings below apply only to groups that were added
          through the API.
        </Notice>
      )}
      <Card title="Settings" actions={actions}>
        <Facts facts={facts} />
      </Card>
      {groups.map((group) => (
        <Overrides key={group.name} queue={queue} group={group} />
      ))}
    </>
  );
}

function Placement({ queue: { placement = [] } }: { queue: Queue }): JSX.Element {
  return (
    <>
      {[...new Set(placement)]
        .sort((one, other) => one - other)
        .map((store) => {
          const indexes = placement.flatMap((each, index) => (each === store ? [index] : []));
          return (
            <div key={store}>
              Store {store}{' '}
              <span class="faint">
                has partition{indexes.length === 1 ? '' : 's'} {indexes.join(', ')}
              </span>
            </div>
          );
        })}
    </>
  );
}

function Overrides({ queue, group }: { queue: Queue; group: Group }): JSX.Element | null {
  const own = GROUP_SETTINGS.filter(({ name }) => group[name] !== queue[name]);
  if (own.length === 0) return null;
  return (
    <Card title={`Overridden by the group ${group.name}`}>
      <Facts facts={own.map((setting) => [setting.label, textOf(setting, group[setting.name]) || 'None'])} />
    </Card>
  );
}

function EditSettings({ queue }: { queue: Queue }): JSX.Element {
  const submit = async (field: FieldReader): Promise<string> => {
    // Sending only the changed settings keeps what someone else has changed meanwhile.
    const changed = SETTINGS.filter((setting) => field(setting.name) !== textOf(setting, queue[setting.name]));
    const values = changed.map((setting) => [setting.name, parseSetting(setting, field(setting.name).trim())]);
    await request('PATCH', queuePath(queue.name), Object.fromEntries(values));
    return 'Saved the settings.';
  };
  return (
    <FormDialog title={`Settings of ${queue.name}`} verb="Save" submit={submit}>
      <p>Write durations as 500ms, 30s, 10m, 2h or 7d.</p>
      <div class="field-grid">
        {SETTINGS.map((setting) =>
          setting.name === 'keep_results' ? (
            <Choice
              key={setting.name}
              label={setting.label}
              name={setting.name}
              choices={{ No: 'No', Yes: 'Yes' }}
              initial={textOf(setting, queue.keep_results)}
            />
          ) : (
            <Field
              key={setting.name}
              label={setting.label}
              name={setting.name}
              title={setting.meaning}
              defaultValue={textOf(setting, queue[setting.name])}
              required={!setting.is_optional}
              placeholder={setting.is_optional ? 'None' : ''}
            />
          ),
        )}
      </div>
    </FormDialog>
  );
}

function DeleteQueue({ queue }: { queue: string }): JSX.Element {
  const submit = async (): Promise<string> => {
    await request('DELETE', queuePath(queue));
    go(linkTo(''));
    return `Deleted the queue ${queue}.`;
  };
  return (
    <FormDialog title={`Delete the queue ${queue}`} verb="Delete" confirm_name={queue} submit={submit}>
      <p>This deletes the queue with all of its messages, groups and dead letters. It cannot be undone.</p>
    </FormDialog>
  );
}

function textOf({ name }: Setting, value: Settings[keyof Settings]): string {
  if (name === 'keep_results') return value ? 'Yes' : 'No';
  return typeof value === 'number' && name.endsWith('_ms') ? formatDuration(value) : String(value ?? '');
}

function parseSetting({ name, label, is_optional }: Setting, text: string): Settings[keyof Settings] {
  if (text === '' && is_optional) return null;
  if (name === 'dead_letter_queue') return text;
  if (name === 'keep_results') return text === 'Yes';
  if (name.endsWith('_ms')) return parseDurationField(text, label);
  if (!/^\d+(?:\.\d+)?$/.test(text)) throw new Error(`${label} must be a number.`);
  return Number(text);
}
