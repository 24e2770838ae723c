/** The actions on a group, with their dialogs. */

import type { ComponentChildren, JSX } from 'preact';
import { queuePath, request } from '../api.js';
import type { Group } from '../api_types.js';
import { DialogButton } from '../components/dialog.js';
import { act } from '../components/feedback.js';
import { may } from '../session.js';
import { Purge } from './bulk_actions.js';
import { DeleteDialog } from './deletion.js';
import { Replay } from './replay.js';

interface GroupProps {
  readonly queue: string;
  readonly group: Group;
}

/** The buttons that pause a group, and for an admin those that replay, purge and delete it. `children` come first. */
export function GroupActions({ queue, group, children }: GroupProps & { children?: ComponentChildren }): JSX.Element {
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
      {may('admin', queue) && (
        <>
          <DialogButton class="small" dialog={<Replay queue={queue} group={name} />}>
            Replay
          </DialogButton>
          <DialogButton
            class="small"
            dialog={<Purge queue={queue} groups={[name]} inputs={['tenant', 'key', 'kind']} />}
          >
            Purge
          </DialogButton>
          <DialogButton class="small" dialog={<DeleteDialog queue={queue} group={name} />}>
            Delete
          </DialogButton>
        </>
      )}
    </div>
  );
}
