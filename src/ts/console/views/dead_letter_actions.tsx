/** The buttons that redrive or drop dead letters. */
import type { JSX } from 'preact';
import { stepUndoneBy } from '../../common/text/undo_text.js';
import { queuePath, RequestError, request } from '../api.js';
import type { ListedMessage, MessageStatus, Queue } from '../api_types.js';
import { DialogButton, FormDialog, type FormDialogProps } from '../components/dialog.js';
import { act } from '../components/feedback.js';
import { Choice, Field, type FieldReader } from '../components/fields.js';
import { formatNumber, plural } from '../format.js';
import { may } from '../session.js';
import { type Counts, Force, forceIn, withLeftOut } from './left_out.js';
import { NewKeys, newKeysIn } from './new_keys.js';

/** A message can be dead in several groups, so a dead letter is named by both. */
export type Letter = Pick<ListedMessage, 'id' | 'group' | 'blocks_key'>;

/** Selects the dead letters of a group or of all groups, and those whose last error contains `reason`. */
export interface LetterFilter {
  readonly group?: string | undefined;
  readonly reason?: string | undefined;
}

type Selection = LetterFilter & { readonly from_step?: string | undefined; readonly new_keys?: true | undefined } & (
    | { readonly ids: string[] }
    | { readonly all: true }
  );

/** Whether the key may redrive the dead letters of a queue, which may have moved to another queue. */
export function mayRedrive({ name, dead_letter_queue }: Queue): boolean {
  return may('admin', name) && may('admin', dead_letter_queue ?? name);
}

/** The buttons for some dead letters. */
export function DeadLetterActions(props: {
  queue: string;
  letters: readonly Letter[];
  /**
   * `selection` has large buttons. Both it and `batch` name the number of letters. `blocker` is for the view of a
   * message that waits behind the letter.
   */
  kind?: 'single' | 'batch' | 'selection' | 'blocker';
  /** False for letters that have moved to a dead-letter queue. */
  can_drop?: boolean;
  /** Is told of the letters once they have been redriven or dropped. */
  onDone?: (letters: readonly Letter[]) => void;
}): JSX.Element {
  const { queue, letters, kind = 'single', can_drop = true, onDone } = props;
  const selections = [...new Set(letters.map(({ group }) => group))].map((group) => ({
    group,
    ids: letters.filter((letter) => letter.group === group).map(({ id }) => id),
  }));
  const is_selection = kind === 'selection';
  const count = formatNumber(letters.length);
  const suffix = { single: '', batch: ` ${count}`, selection: ` ${count} selected`, blocker: ' the dead letter' }[kind];
  const run = async <Result,>(change: Promise<Result>): Promise<Result> => {
    const result = await change;
    // Any other result is the notice that some of the letters are still there.
    if (typeof result === 'string') onDone?.(letters);
    return result;
  };
  const drop = (
    <Drop
      queue={queue}
      what={plural(letters.length, 'dead letter')}
      may_block={letters.some(({ blocks_key }) => blocks_key)}
      submit={(field) => run(dropSelected(queue, selections, field))}
    />
  );
  return (
    <div class="actions">
      <button
        type="button"
        class={is_selection ? 'primary' : 'small'}
        onClick={act(() => run(redriveSelected(queue, selections)))}
      >
        Redrive{suffix}
      </button>
      {can_drop && (
        <DialogButton class={is_selection ? undefined : 'small'} dialog={drop}>
          Drop{suffix}
        </DialogButton>
      )}
    </div>
  );
}

/** The button that redrives a workflow from one of its recorded steps. It shows nothing if there are none. */
export function RedriveFromStep(props: { queue: string; id: string; status: MessageStatus }): JSX.Element | null {
  const { group } = props.status;
  const steps = props.status.steps?.filter(({ name }) => stepUndoneBy(name) === undefined) ?? [];
  if (steps.length === 0) return null;
  // An object would sort the names that are numbers.
  const choices = Object.fromEntries(steps.toReversed().map(({ name }) => [`:${name}`, name]));
  const submit = (field: FieldReader): Promise<string> =>
    redriveSelected(props.queue, [{ group, ids: [props.id], from_step: field('step').slice(1) }]);
  const dialog = (
    <FormDialog title="Redrive from a step" verb="Redrive" submit={submit}>
      <p>
        The workflow forgets this step and the later ones that could depend on it, and runs them again. Those that had
        succeeded get new idempotency keys, so their side effects happen again. A spawn sends new children, once its
        unfinished and dead ones have been aborted.
      </p>
      {Boolean(props.status.undos_pending) && <p>It first undoes those of these steps that have an undo.</p>}
      <Choice label="Step" name="step" choices={choices} />
    </FormDialog>
  );
  return (
    <DialogButton class="small" dialog={dialog}>
      Redrive from a step
    </DialogButton>
  );
}

/** The button that redrives one message of a queue with `stable_keys` under new idempotency keys. */
export function RedriveWithNewKeys({
  queue,
  id,
  group,
}: { queue: string } & Pick<Letter, 'id' | 'group'>): JSX.Element {
  const submit = (): Promise<string> => redriveSelected(queue, [{ group, ids: [id], new_keys: true }]);
  const dialog = (
    <FormDialog title="Redrive with new keys" verb="Redrive" submit={submit}>
      <p>
        The message gets new idempotency keys, so neither a provider nor the inbox skips its work, even if that has
        taken effect before. A workflow keeps its recorded steps, and runs only the others.
      </p>
    </FormDialog>
  );
  return (
    <DialogButton class="small" dialog={dialog}>
      Redrive with new keys
    </DialogButton>
  );
}

/** The buttons for all dead letters that a filter selects. */
export function AllActions(props: {
  queue: string;
  filter: LetterFilter;
  can_drop: boolean;
  /** Whether the queue has `stable_keys`. */
  can_renew: boolean;
  /** Whether some of the dead letters may block their keys. */
  may_block: boolean;
}): JSX.Element {
  const { queue, filter, can_drop, can_renew, may_block } = props;
  const { group, reason } = filter;
  const selections: Selection[] = [{ ...filter, all: true }];
  const owner = group === undefined ? queue : `the group ${group}`;
  const what = `all ${reason === undefined ? '' : 'matching '}dead letters of ${owner}`;
  const scope = reason !== undefined && <p>This applies to every dead letter whose last error contains “{reason}”.</p>;
  const submit = (field: FieldReader): Promise<string> =>
    redriveSelected(queue, [
      { ...filter, all: true, from_step: field('from_step') || undefined, new_keys: newKeysIn(field) },
    ]);
  const redrive = (
    <FormDialog title={`Redrive ${what}`} verb="Redrive" submit={submit}>
      <p>
        {may_block
          ? 'A dead letter that blocks its key runs before the later messages of that key. Any other'
          : 'Each message'}{' '}
        returns to the end of its group's backlog. The attempts are reset. This includes other pages.
      </p>
      {scope}
      <Field
        label="From step"
        name="from_step"
        placeholder="None"
        hint="A workflow runs this step again, and the later ones that could depend on it."
      />
      {can_renew && <NewKeys />}
    </FormDialog>
  );
  const drop = (
    <Drop queue={queue} what={what} may_block={may_block} submit={(field) => dropSelected(queue, selections, field)}>
      {scope}
    </Drop>
  );
  const label = reason === undefined ? 'all' : 'all matching';
  return (
    <>
      <DialogButton dialog={redrive}>Redrive {label}</DialogButton>
      {can_drop && <DialogButton dialog={drop}>Drop {label}</DialogButton>}
    </>
  );
}

function Drop(props: {
  queue: string;
  what: string;
  may_block: boolean;
  submit: FormDialogProps['submit'];
  children?: JSX.Element | false;
}): JSX.Element {
  return (
    <FormDialog title={`Drop ${props.what}`} verb="Drop" confirm_name={props.queue} submit={props.submit}>
      <p>A dropped dead letter is deleted, and cannot be redriven.</p>
      {props.may_block && <p>The messages that wait behind a dropped dead letter run without it.</p>}
      {props.children}
      <Force />
    </FormDialog>
  );
}

async function redriveSelected(queue: string, selections: readonly Selection[]): Promise<string> {
  return `Redrove ${plural((await apply(queue, 'redrive', selections)).count, 'dead letter')}.`;
}

async function dropSelected(
  queue: string,
  selections: readonly Selection[],
  field: FieldReader,
): Promise<string | JSX.Element> {
  const counts = await apply(queue, 'drop', selections, forceIn(field));
  return withLeftOut(`Dropped ${plural(counts.count, 'dead letter')}.`, counts, 'drop');
}

async function apply(
  queue: string,
  action: 'redrive' | 'drop',
  selections: readonly Selection[],
  force?: true,
): Promise<Counts> {
  const total = { count: 0, left_out: 0 };
  for (const selection of selections) {
    try {
      const reply = await request<Counts>('POST', queuePath(queue, 'dead-letters', action), { ...selection, force });
      total.count += reply.count;
      total.left_out += reply.left_out ?? 0;
    } catch (error) {
      // The server refuses the drop of a single id, but the letters of other groups must still be dropped.
      if (!(error instanceof RequestError && error.code === 'undos_pending')) throw error;
      total.left_out += 1;
    }
  }
  return total;
}
