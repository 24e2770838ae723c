/** What the dialogs have in common that leave out workflows because of their undos. */
import type { JSX } from 'preact';
import { describeLeftOut } from '../../common/text/undo_text.js';
import { InfoDialog } from '../components/dialog.js';
import { Notice } from '../components/feedback.js';
import type { FieldReader } from '../components/fields.js';
import { plural } from '../format.js';

/** The reply to a drop, a purge, an abort or a replay. */
export interface Counts {
  readonly count: number;
  readonly left_out?: number;
}

type Action = 'drop' | 'purge' | 'abort' | 'replay';

const TOO_LATE = 'for which an abort is too late';
const REMEDIES: Readonly<Record<Action, string>> = {
  drop: 'Abort them to run their undos. To remove them without their undos, repeat the drop and check its box.',
  purge: 'Abort them to run their undos. To remove them without their undos, repeat the purge and check its box.',
  abort: 'They continue to their end. Only a forced abort stops them, which needs the right “control”.',
  replay: 'A provider would skip an action that an undo has reversed. Redrive the dead ones instead.',
};

/** The checkbox `force` of a drop, a cancel or a purge. */
export function Force(): JSX.Element {
  return (
    <label class="check">
      <input type="checkbox" name="force" /> Also remove workflows with undos pending, whose undos then never run
    </label>
  );
}

/** The field of the request. It is absent unless the box is checked. */
export function forceIn(field: FieldReader): true | undefined {
  return field('force') !== '' || undefined;
}

/** Says how many workflows an action would leave out, and why. */
export function predictLeftOut(count: number, action: Action): string {
  return `It leaves out ${plural(count, 'workflow')} ${action === 'abort' ? TOO_LATE : 'with undos pending'}.`;
}

/** The result of a dialog: the text `done`, or a notice that stays open if workflows were left out. */
export function withLeftOut(done: string, { left_out }: Counts, action: Action): string | JSX.Element {
  if (!left_out) return done;
  return (
    <InfoDialog title={done}>
      <Notice tone="warning">
        {action === 'abort'
          ? `Left out ${plural(left_out, 'workflow')} ${TOO_LATE}.`
          : describeLeftOut(left_out, action)}
      </Notice>
      <p>{REMEDIES[action]}</p>
    </InfoDialog>
  );
}
