/** The dialog of an action on all messages that match. It shows the count of a dry run before the user can confirm. */
import type { ComponentChildren, JSX } from 'preact';
import { useRef, useState } from 'preact/hooks';
import { PART_HEADER, PART_MS } from '../../common/queue_api/action_parts.js';
import { RequestError, request } from '../api.js';
import { FormDialog } from '../components/dialog.js';
import { Loaded, Notice } from '../components/feedback.js';
import type { FieldReader } from '../components/fields.js';
import { plural } from '../format.js';
import { type Resource, TYPING_PAUSE_MS, usePausedResource } from '../resource.js';
import { type Counts, predictLeftOut, withLeftOut } from './left_out.js';

const WORDS = {
  redrive: { verb: 'Redrive', done: 'Redrove', noun: 'dead letter' },
  drop: { verb: 'Drop', done: 'Dropped', noun: 'dead letter' },
  purge: { verb: 'Purge', done: 'Purged', noun: 'message' },
  abort: { verb: 'Abort', done: 'Aborted', noun: 'message' },
  replay: { verb: 'Replay', done: 'Replayed', noun: 'message' },
} as const;

type Action = keyof typeof WORDS;

/** Properties of a {@link CountedDialog}. */
export interface CountedDialogProps {
  readonly action: Action;
  readonly title: string;
  /** The name that the user must type first. */
  readonly confirm_name?: string | undefined;
  /** The action posts to each of these paths, and adds up the counts. */
  readonly paths: readonly string[];
  /** The fields of the request that decide which messages it reaches. The dry run sends the same. */
  readonly selectionOf: (field: FieldReader) => object;
  /** The other fields of the request. */
  readonly optionsOf?: (field: FieldReader) => object;
  readonly children: ComponentChildren;
}

/** A form that counts again whenever an input changes the selection. */
export function CountedDialog(props: CountedDialogProps): JSX.Element {
  const { action, title, confirm_name, paths, selectionOf, optionsOf, children } = props;
  const { verb, done, noun } = WORDS[action];
  const [selection, setSelection] = useState(() => selectionOf(() => ''));
  const count = useDryRun(paths, selection);
  // A cluster below feature level 9 can replay, but has no dry run for that.
  const is_uncountable = count.error instanceof RequestError && count.error.code === 'upgrade_required';
  const refusal = count.error instanceof RequestError && count.error.problem.field ? count.error : undefined;
  const submit = async (field: FieldReader): Promise<string | JSX.Element> => {
    const counts = await postToEach(paths, { ...selectionOf(field), ...optionsOf?.(field) });
    const text = `${done} ${plural(counts.count, noun)}.`;
    return action === 'redrive' ? text : withLeftOut(text, counts, action);
  };
  return (
    <FormDialog
      title={title}
      verb={verb}
      confirm_name={confirm_name}
      is_waiting={(count.data === undefined || count.error !== undefined) && !is_uncountable}
      refusal={is_uncountable ? undefined : refusal}
      onInput={(field) => setSelection(selectionOf(field))}
      submit={submit}
    >
      {children}
      <div class="dry-run" aria-live="polite">
        {!is_uncountable && !refusal && (
          <Loaded resource={count}>{(counts) => <DryRun action={action} counts={counts} />}</Loaded>
        )}
      </div>
    </FormDialog>
  );
}

function DryRun({ action, counts }: { action: Action; counts: Counts }): JSX.Element {
  return (
    <Notice tone="info">
      <strong>
        This will {action} {plural(counts.count, WORDS[action].noun)}.
      </strong>
      {action !== 'redrive' && counts.left_out ? predictLeftOut(counts.left_out, action) : null}
    </Notice>
  );
}

/** A dry run may scan the whole queue, so the next one waits until the user has stopped typing. */
function useDryRun(paths: readonly string[], selection: object): Resource<Counts> {
  const name = JSON.stringify(selection);
  const first = useRef(name).current;
  const load = (): Promise<Counts> => postToEach(paths, selection, { is_dry_run: true });
  return usePausedResource(name, load, () => (name === first ? 0 : TYPING_PAUSE_MS));
}

async function postToEach(paths: readonly string[], fields: object, { is_dry_run = false } = {}): Promise<Counts> {
  const total = { count: 0, left_out: 0 };
  const body = is_dry_run ? { ...fields, dry_run: true } : fields;
  const options = { is_dry_run, headers: { [PART_HEADER]: String(PART_MS) } };
  for (const path of paths) {
    let reply: Counts & { readonly next?: string } = { count: 0 };
    try {
      do reply = await request('POST', path, { ...body, after: reply.next }, options);
      while (reply.next);
    } catch (error) {
      const count = total.count + reply.count;
      if (error instanceof Error && count > 0 && !is_dry_run)
        error.message = `The action has stopped after at least ${plural(count, 'message')}. ${error.message}`;
      throw error;
    }
    total.count += reply.count;
    total.left_out += reply.left_out ?? 0;
  }
  return total;
}
