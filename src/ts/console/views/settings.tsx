/** Shows and changes the settings of a queue, and deletes it. */

import type { JSX } from 'preact';
import {
  EDITABLE_SETTINGS,
  type EditableSetting,
  OVERRIDABLE_SETTINGS,
  PUSH_RETRIES,
} from '../../common/queue_api/queue_settings.js';
import { OPERATE_SETTINGS } from '../../common/queue_api/rights.js';
import { parseSize } from '../../common/text/size.js';
import { formatDuration } from '../../common/time/duration.js';
import { queuePath, request } from '../api.js';
import type { Group, Queue } from '../api_types.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { Notice } from '../components/feedback.js';
import { Choice, Field, type FieldReader } from '../components/fields.js';
import { Card, Facts } from '../components/layout.js';
import { Time, TimeFromNow } from '../components/message_cells.js';
import { FieldError } from '../field_error.js';
import { formatBytes, parseDurationField } from '../format.js';
import { may } from '../session.js';
import { DeleteDialog } from './deletion.js';
import { ExpiryDialog, expiryWarning } from './retention.js';

type Value = Queue[(typeof EDITABLE_SETTINGS)[number]['name']];

/** Stable keys are no choice: every queue has them. */
const SETTINGS = EDITABLE_SETTINGS.filter(({ name }) => name !== 'stable_keys');

/** The null of `strict_order`. A group gets it only by following its queue. */
const UNLESS_REFUSED = 'Unless refused';

/** The Settings tab. */
export function SettingsView({ queue }: { queue: Queue }): JSX.Element {
  const { name, pub_id, partitions, created_at, tags, groups, history_since, history_bytes = 0 } = queue;
  const can_change = may('operate', name) && pub_id === undefined;
  const actions = can_change && (
    <>
      <DialogButton class="small" dialog={<EditSettings queue={queue} />}>
        Edit
      </DialogButton>
      {may('admin', name) && (
        <DialogButton class="small" dialog={<DeleteDialog queue={name} />}>
          Delete the queue
        </DialogButton>
      )}
    </>
  );
  const facts: [string, JSX.Element | string][] = [
    ['Partitions', String(partitions)],
    ['Placement', <Placement queue={queue} />],
    ...SETTINGS.map((setting): [string, JSX.Element] => [
      setting.label,
      <div class="setting">
        <span>{textOf(setting, queue[setting.name]) || 'None'}</span>
        <span class="faint">{meaningOf(setting)}</span>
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
        <Overrides key={group.name} group={group} />
      ))}
    </>
  );
}

function Placement({ queue: { placement } }: { queue: Queue }): JSX.Element {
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

function Overrides({ group }: { group: Group }): JSX.Element | null {
  const own = OVERRIDABLE_SETTINGS.filter(({ name }) => group.overridden?.includes(name));
  if (own.length === 0) return null;
  return (
    <Card title={`Overridden by the group ${group.name}`}>
      <Facts facts={own.map((setting) => [setting.label, textOf(setting, group[setting.name]) || 'None'])} />
    </Card>
  );
}

function EditSettings({ queue }: { queue: Queue }): JSX.Element {
  const settings = SETTINGS.filter(({ name }) => mayChange(queue, name));
  const submit = async (field: FieldReader): Promise<string | JSX.Element> => {
    // Sending only the changed settings keeps what someone else has changed meanwhile.
    const changed = settings.filter((setting) => field(setting.name) !== textOf(setting, queue[setting.name]));
    const values = changed.map((setting) => [setting.name, parseSetting(setting, field(setting.name).trim())]);
    const changes: Partial<Queue> = Object.fromEntries(values);
    const save = async (): Promise<string> => {
      await request('PATCH', queuePath(queue.name), changes);
      return 'Saved the settings.';
    };
    const warning = await expiryWarning(queue.name, changes.retention_ms);
    return warning === undefined ? save() : <ExpiryDialog queue={queue.name} warning={warning} save={save} />;
  };
  return (
    <FormDialog title={`Settings of ${queue.name}`} verb="Save" submit={submit}>
      <p>{hintFor(queue)}</p>
      <div class="field-grid">
        {settings.map((setting) =>
          isChoice(setting) ? (
            <Choice
              key={setting.name}
              label={setting.label}
              name={setting.name}
              choices={{ ...(setting.kind === 'order' && { [UNLESS_REFUSED]: UNLESS_REFUSED }), No: 'No', Yes: 'Yes' }}
              initial={textOf(setting, queue[setting.name])}
            />
          ) : (
            <Field
              key={setting.name}
              label={setting.label}
              name={setting.name}
              title={meaningOf(setting)}
              defaultValue={textOf(setting, queue[setting.name])}
              required={!setting.is_nullable}
              placeholder={setting.is_nullable ? 'None' : ''}
            />
          ),
        )}
      </div>
    </FormDialog>
  );
}

/** The dialog that changes the settings that a group overrides. */
export function EditGroupSettings({ queue, group }: { queue: Queue; group: Group }): JSX.Element {
  const settings = OVERRIDABLE_SETTINGS.filter(({ name }) => mayChange(queue, name));
  const overrideOf = (setting: (typeof OVERRIDABLE_SETTINGS)[number]): string =>
    group.overridden?.includes(setting.name) ? textOf(setting, group[setting.name] ?? 0) : '';
  const inherited = { ...queue, ...(group.pushes && PUSH_RETRIES) };
  const submit = async (field: FieldReader): Promise<string> => {
    const changed = settings.filter((setting) => field(setting.name).trim() !== overrideOf(setting));
    const values = changed.map((setting) => {
      const text = field(setting.name).trim();
      return [setting.name, text === '' ? null : parseSetting(setting, text)];
    });
    await request('PATCH', queuePath(queue.name, 'groups', group.name), Object.fromEntries(values));
    return 'Saved the settings.';
  };
  return (
    <FormDialog title={`Settings of the group ${group.name}`} verb="Save" submit={submit}>
      <p>An empty field follows the queue, and 0 turns a limit off. {hintFor(queue)}</p>
      {group.pushes && <p>A group that pushes has longer retries than its queue. The empty fields show them.</p>}
      <div class="field-grid">
        {settings.map((setting) =>
          isChoice(setting) ? (
            <Choice
              key={setting.name}
              label={setting.label}
              name={setting.name}
              choices={{ '': `Follow the queue (${textOf(setting, queue[setting.name])})`, No: 'No', Yes: 'Yes' }}
              initial={overrideOf(setting)}
            />
          ) : (
            <Field
              key={setting.name}
              label={setting.label}
              name={setting.name}
              title={meaningOf(setting)}
              defaultValue={overrideOf(setting)}
              placeholder={textOf(setting, inherited[setting.name]) || 'None'}
            />
          ),
        )}
      </div>
    </FormDialog>
  );
}

function mayChange(queue: Queue, setting: string): boolean {
  return may(OPERATE_SETTINGS.includes(setting) ? 'operate' : 'admin', queue.name);
}

function hintFor({ name }: Queue): string {
  return may('admin', name)
    ? 'Write durations as 500ms, 30s, 10m, 2h or 7d.'
    : 'The other settings need the right “admin”.';
}

/** Descriptions are in Markdown. */
function meaningOf({ description }: EditableSetting): string {
  return description.replaceAll('`', '');
}

function isChoice({ kind }: EditableSetting): boolean {
  return kind === 'boolean' || kind === 'order';
}

function textOf({ kind }: EditableSetting, value: Value): string {
  if (kind === 'order' && value === null) return UNLESS_REFUSED;
  if (kind === 'boolean' || kind === 'order') return value ? 'Yes' : 'No';
  return typeof value === 'number' && kind === 'duration' ? formatDuration(value) : String(value ?? '');
}

function parseSetting({ kind, label, name, is_nullable }: EditableSetting & { name: string }, text: string): Value {
  if (text === '' && is_nullable) return null;
  if (kind === 'queue') return text;
  if (kind === 'boolean' || kind === 'order') return text === UNLESS_REFUSED ? null : text === 'Yes';
  if (kind === 'duration') return parseDurationField(text, label, name);
  if (kind === 'size') {
    const bytes = parseSize(text);
    if (bytes === null) throw new FieldError(name, `${label} must be a size, such as 4096, 64KiB or 500MB.`);
    return bytes;
  }
  if (!/^\d+(?:\.\d+)?$/.test(text)) throw new FieldError(name, `${label} must be a number.`);
  return Number(text);
}
