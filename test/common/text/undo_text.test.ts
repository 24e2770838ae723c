import test from 'ava';
import { undoNoteOf } from '../../../src/ts/common/text/undo_text.js';

test('an undo is pending only once the workflow has a reason to run it', (t) => {
  const status = { undos_pending: 1, pending_undos: ['charge'] };
  const changes = [{}, { undoing: true }, { abort_requested: true }, { outcome: 'aborted' }];
  t.deepEqual(
    changes.map((change) => undoNoteOf('charge', { ...status, ...change })),
    ['can be undone', 'undo pending', 'undo pending', 'undo skipped'],
  );
});
