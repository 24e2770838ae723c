/** What the dialogs have in common that leave out workflows because of their undos. */
import type { JSX } from 'preact';
import { describeLeftOut } from '../../common/text/undo_text.js';
import { closeDialog } from '../components/dialog.js';
import { Notice } from '../components/feedback.js';
import type { FieldReader } from '../components/fields.js';

/** The reply to a drop, a purge or a replay. */
export interface Counts {
  readonly count: number;
  readonly left_out?: number;
}

/** The checkbox `force` of a drop, a cancel or a purge. */
export function Force(): JSX.Element {
  return (
    <label class="check">
      <input type="checkbox" name="force" /> Also remove workflows with undos pending, whose undos then never run
    </label>
  );
}

/** The field of the request. It is absent unless the box is checked, because an older node refuses it. */
export function forceIn(field: FieldReader): true | undefined {
  return field('force') !== '' || undefined;
}

/** The result of a dialog: the text `done`, or a notice that stays open if workflows were left out. */
export function withLeftOut(
  done: string,
  { left_out }: Counts,
  action: 'drop' | 'purge' | 'replay',
): string | JSX.Element {
  if (!left_out) return done;
  return (
    <div class="form">
      <h2 id="dialog-title">{done}</h2>
      <Notice tone="warning">{describeLeftOut(left_out, action)}</Notice>
      <p>
        {action === 'replay'
          ? 'A provider would skip an action that an undo has reversed. Redrive the dead ones instead.'
          : `Abort them to run their undos. To remove them without their undos, repeat the ${action} and check its box.`}
      </p>
      <div class="actions">
        <button type="button" class="primary" onClick={closeDialog}>
          Done
        </button>
      </div>
    </div>
  );
}
