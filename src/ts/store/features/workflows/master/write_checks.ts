/** Checks the parts that the writes to a journal have in common. */
import { encode, type StartRecord, type StepRequest, type StepStart } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import { checkKey, KEY_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import { checkStepName, UNDO_PREFIX } from '../../../../protocol/queues/workflows.js';
import { hashOfStep } from '../../../delivery/names.js';

/** The name of a step's undo must fit into `KEY_BYTES_MAX` too. */
const DECLARED_NAME_BYTES_MAX = KEY_BYTES_MAX - UNDO_PREFIX.length;

/** Checks the fields that name a lease. Throws QueueError. */
export function checkWrite({ id, lease, generation }: Pick<StepRequest, 'id' | 'lease' | 'generation'>): void {
  for (const number of [id, lease]) checkInteger('the id and the lease number', number, 1);
  checkInteger('generation', generation, 0);
}

/** Checks the field `begin` of a request, and converts it. Throws QueueError. */
export function startRecordOf({ name, action_key }: StepStart, is_plain: boolean): StartRecord {
  checkStepName(name, 'begin.name');
  if (is_plain)
    return { name_hash: hashOfStep(name), undo_hash: 0, record: encode('JournalEntry', { name }), is_plain };
  checkKey('begin.action_key', action_key);
  const problem = `the name of a step with an undo, or of a final one, may have ${DECLARED_NAME_BYTES_MAX} bytes`;
  checkArgument(Buffer.byteLength(name) <= DECLARED_NAME_BYTES_MAX, problem, 'begin.name');
  checkArgument(!name.startsWith(UNDO_PREFIX), 'an undo cannot have an undo, or be final', 'begin.name');
  return {
    name_hash: hashOfStep(name),
    undo_hash: action_key === '' ? 0 : hashOfStep(UNDO_PREFIX + name),
    record: encode('JournalEntry', { name, value: action_key }),
    is_plain,
  };
}
