/** The actions on a group, with their dialogs. */

import type { ComponentChildren, JSX } from 'preact';
import { queuePath, request } from '../api.js';
import type { Group } from '../api_types.js';
import { clusterNow } from '../change_stamp.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { act } from '../components/feedback.js';
import { Field, type FieldReader, TimeField } from '../components/fields.js';
import { plural } from '../format.js';
import { go, linkTo } from '../router.js';
import { type Counts, Force, forceIn, withLeftOut } from './left_out.js';
import { NewKeys, newKeysIn } from './new_keys.js';

/** The time that the replay dialog proposes lies this far back. */
const REPLAY_DEFAULT_MS = 3_600_000;

interface GroupProps {
  readonly queue: string;
  readonly group: Group;
}

interface ReplayProps extends GroupProps {
  /** The setting of the queue. */
  readonly stable_keys: boolean;
}

/** The buttons that pause, replay, purge and delete a group, after any further ones in `children`. */
export function GroupActions({
  queue,
  group,
  stable_keys,
  children,
}: ReplayProps & { children?: ComponentChildren }): JSX.Element {
  const { name, paused, held_until, held_tenants = 0 } = group;
  const post = (action: string, done: string) => async (): Promise<string> => {
    await request('POST', queuePath(queue, 'groups', name, action));
    return `${done} the group ${name}.`;
  };
  const resume = post('resume', 'Resumed');
  return (
    <div class="actions">
      {children}
      {!paused && (held_until !== undefined || held_tenants > 0) && (
        <button type="button" class="small" title="End all holds of the group" onClick={act(resume)}>
          Resume
        </button>
      )}
      <button type="button" class="small" onClick={act(paused ? resume : post('pause', 'Paused'))}>
        {paused ? 'Resume' : 'Pause'}
      </button>
      <DialogButton class="small" dialog={<Replay queue={queue} group={group} stable_keys={stable_keys} />}>
        Replay
      </DialogButton>
      <DialogButton class="small" dialog={<Purge queue={queue} group={name} />}>
        Purge
      </DialogButton>
      <DialogButton class="small" dialog={<DeleteGroup queue={queue} group={group} />}>
        Delete
      </DialogButton>
    </div>
  );
}

function Replay({ queue, group: { name }, stable_keys }: ReplayProps): JSX.Element {
  const submit = async (field: FieldReader): Promise<string | JSX.Element> => {
    const body = { since: new Date(field('since')).toISOString(), new_keys: newKeysIn(field) };
    const reply = await request<Counts>('POST', queuePath(queue, 'groups', name, 'replay'), body);
    return withLeftOut(`Replayed ${plural(reply.count, 'message')}.`, reply, 'replay');
  };

  return (
    <FormDialog title={`Replay the group ${name}`} verb="Replay" confirm_name={queue} submit={submit}>
      <p>The group's workers receive again every message since this time that is still in the queue's history.</p>
      <p>
        {stable_keys
          ? 'A replayed workflow repeats its steps, whether it has finished or is still waiting. ' +
            'A message that was sent with stable keys keeps its signals, and its dead letter leaves the list.'
          : 'A replayed workflow loses its signals and repeats all its steps, whether it has finished or is still waiting.'}
      </p>
      <p>
        The PostgreSQL inbox skips claimed messages. To repeat their work, see "Redo claimed messages" in the manual.
      </p>
      <TimeField label="Since" name="since" initial={clusterNow() - REPLAY_DEFAULT_MS} />
      {stable_keys && <NewKeys />}
    </FormDialog>
  );
}

/** The dialog that purges a group. With `tenant`, it cannot reach the messages of any other tenant. */
export function Purge({ queue, group, tenant }: { queue: string; group: string; tenant?: string }): JSX.Element {
  const submit = async (field: FieldReader): Promise<string | JSX.Element> => {
    const only = { tenant: tenant ?? (field('tenant') || undefined), key: field('key') || undefined };
    const body = { ...only, force: forceIn(field) };
    const reply = await request<Counts>('POST', queuePath(queue, 'groups', group, 'purge'), body);
    return withLeftOut(`Purged ${plural(reply.count, 'message')}.`, reply, 'purge');
  };
  const title = `Purge ${tenant === undefined ? '' : `the tenant ${tenant} in `}the group ${group}`;
  return (
    <FormDialog title={title} verb="Purge" confirm_name={queue} submit={submit}>
      <p>
        This discards the {tenant !== undefined && "tenant's "}messages that the group has not settled, including those
        in flight. Dead letters stay, but no longer block the purged keys.
      </p>
      <div class="field-grid">
        {tenant === undefined && <Field label="Only this tenant" name="tenant" placeholder="No filter" />}
        <Field
          label="Only this key"
          name="key"
          placeholder="No filter"
          hint={tenant === undefined ? 'If its messages have a tenant, name it too.' : ''}
        />
      </div>
      <Force />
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
