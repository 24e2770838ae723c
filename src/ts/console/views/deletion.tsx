/** The dialogs that delete a queue or a group. They send `force` only after they have shown what it destroys. */
import type { JSX } from 'preact';
import { BATCH_MESSAGES_MAX } from '../../common/queue_api/api_limits.js';
import { describeWork } from '../../common/text/work_text.js';
import { queuePath, RequestError, request, withQuery } from '../api.js';
import type { Queue, Schedule } from '../api_types.js';
import { sumCounts } from '../components/counts.js';
import { FormDialog, InfoDialog } from '../components/dialog.js';
import { Loaded, Notice } from '../components/feedback.js';
import type { FieldReader } from '../components/fields.js';
import { formatBytes, sentence } from '../format.js';
import { SLOW_POLL_MS, useResource } from '../resource.js';
import { go, linkTo } from '../router.js';
import { forceIn } from './left_out.js';

/** A queue, or one of its groups. */
interface Target {
  readonly queue: string;
  readonly group?: string;
}

/** What a deletion would meet. */
interface Survey {
  readonly is_protected: boolean;
  /** The counts in words. The text is empty if there is no work, or if it cannot be counted. */
  readonly work: string;
  readonly counts_error?: string;
}

/** Counts the work, and asks for the queue's name. If work arrives in an empty queue meanwhile, it asks again. */
export function DeleteDialog(target: Target): JSX.Element {
  const { queue, group } = target;
  const subject = group === undefined ? `the queue ${queue}` : `the group ${group}`;
  const survey = useResource(subject, () => surveyOf(target), { poll_ms: SLOW_POLL_MS });
  const remove = async (force: true | undefined): Promise<string> => {
    const path = group === undefined ? queuePath(queue) : queuePath(queue, 'groups', group);
    await request('DELETE', withQuery(path, { force }));
    go(linkTo(group === undefined ? '' : queuePath(queue)), { replace: true });
    return `Deleted ${subject}.`;
  };
  const submit = (field: FieldReader): Promise<string | JSX.Element> =>
    remove(survey.data?.work ? true : forceIn(field)).catch((error: unknown) => {
      if (!(error instanceof RequestError && error.code === 'queue_not_empty')) throw error;
      return (
        <FormDialog
          title={`Destroy the work of ${subject}`}
          verb="Destroy"
          confirm_name={queue}
          submit={() => remove(true)}
        >
          <Notice tone="warning">{error.message}</Notice>
          <p>Nothing has been deleted yet. If you continue, this work and any that has arrived since will never run.</p>
        </FormDialog>
      );
    });
  if (survey.data?.is_protected) {
    return (
      <InfoDialog title={`Cannot delete ${subject}`}>
        <p>The queue {queue} is protected. First turn Protected off on its Settings tab.</p>
      </InfoDialog>
    );
  }
  return (
    <FormDialog
      title={`Delete ${subject}`}
      verb="Delete"
      confirm_name={queue}
      is_waiting={survey.data === undefined}
      submit={submit}
    >
      <p>
        This deletes {subject}
        {group === undefined && ' with its groups and its history'}. It cannot be undone.
      </p>
      <div class="dry-run" aria-live="polite">
        <Loaded resource={survey}>{(data) => <Losses {...data} />}</Loaded>
      </div>
    </FormDialog>
  );
}

function Losses({ work, counts_error }: Survey): JSX.Element {
  if (counts_error !== undefined) {
    return (
      <>
        <Notice tone="warning">Its work cannot be counted. {sentence(counts_error)}</Notice>
        <label class="check">
          <input type="checkbox" name="force" /> Destroy whatever work it has
        </label>
      </>
    );
  }
  if (work === '') return <Notice tone="info">It has no unfinished messages or dead letters.</Notice>;
  return (
    <Notice tone="warning">
      <strong>This will destroy {work}.</strong> Work that arrives before you confirm is destroyed too.
    </Notice>
  );
}

async function surveyOf({ queue: name, group }: Target): Promise<Survey> {
  const queue = await request<Queue>('GET', queuePath(name));
  const { protected: is_protected, counts_error } = queue;
  if (counts_error !== undefined) return { is_protected, work: '', counts_error: counts_error.detail };
  const groups = queue.groups.filter((each) => (group ?? each.name) === each.name);
  const { ready = 0, in_flight = 0, delayed = 0, dead = 0 } = sumCounts(groups);
  const work = describeWork({
    unfinished: ready + in_flight + delayed,
    dead,
    waiting_sends: group === undefined ? (queue.waiting_sends ?? 0) : 0,
    schedules: group === undefined ? await countSchedules(name) : 0,
  });
  // Only groups count messages.
  if (queue.groups.length === 0 && queue.bytes)
    return { is_protected, work: [`${formatBytes(queue.bytes)} of messages`, work].filter(Boolean).join(', and ') };
  const is_sum = groups.length > 1 && ready + in_flight + delayed + dead > 0;
  return { is_protected, work: is_sum ? `${work}, in all groups together` : work };
}

async function countSchedules(queue: string): Promise<number> {
  let count = 0;
  let after: string | undefined;
  do {
    const path = withQuery(queuePath(queue, 'schedules'), { limit: BATCH_MESSAGES_MAX, after });
    const page = await request<{ schedules: Schedule[]; next: string | null }>('GET', path);
    count += page.schedules.length;
    after = page.next ?? undefined;
  } while (after !== undefined);
  return count;
}
