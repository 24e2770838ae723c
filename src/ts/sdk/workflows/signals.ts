/** Sends a signal to a workflow. */
import { describeValue } from '../../common/describe.js';
import { argumentError } from '../errors.js';
import { KEY_BYTES_MAX, SIGNAL_VALUE_BYTES_MAX } from '../limits.js';
import { OptionReader } from '../options.js';
import { requireId } from '../outbox_ids.js';
import type { Session } from '../session.js';
import { type DedupSelector, locateMessage } from '../status.js';
import { namingUpgrade } from './errors.js';
import { checkName, encodeValue } from './values.js';

/** Options of `Queue.signal`. */
export interface SignalOptions {
  /**
   * Makes the signal a further value of its name, unless it is among the message's last 1,000 ids. It has 1 to 256
   * bytes, and needs feature level 5.
   * @default the first value of a name wins
   */
  readonly id?: string | undefined;
}

/** What has become of a signal. */
export interface SignalResult {
  /** Whether an earlier value with this name, or with this name and `id`, stays in its place. */
  readonly duplicate: boolean;
  /**
   * Whether no wait will read it, because its `waitFor` has ended or passed its deadline, and no `waitForAny` is waiting
   * for it. It needs feature level 5.
   */
  readonly late: boolean;
}

const SIGNAL_OPTIONS = new OptionReader<SignalOptions>('signal', { id: 'value' });

/** See `Queue.signal`. */
export async function sendSignal(
  session: Session,
  queue: string,
  message: string | DedupSelector,
  { name, value, options }: { name: string; value: unknown; options: SignalOptions | undefined },
): Promise<SignalResult> {
  checkName('signal', name);
  const text = encodeValue(`signal "${name}"`, value, SIGNAL_VALUE_BYTES_MAX);
  const id = toSignalId(SIGNAL_OPTIONS.read(options).id);
  const [path, selector] = locateMessage(queue, await requireId(session, message));
  const request = { body: { value: text, id, ...selector }, repeatable: true };
  const reply = session.request<Partial<SignalResult>>('POST', `${path}/signals/${encodeURIComponent(name)}`, request);
  // Releases before 0.5.0 do not say whether a signal is late.
  const { duplicate = false, late = false } = await namingUpgrade('the id of a signal', 'id', reply);
  return { duplicate, late };
}

/** An id often is the number of a row. */
function toSignalId(given: unknown): string | undefined {
  if (given === undefined) return undefined;
  const id = typeof given === 'bigint' || Number.isSafeInteger(given) ? String(given) : given;
  if (typeof id === 'string' && id !== '' && id.isWellFormed() && Buffer.byteLength(id) <= KEY_BYTES_MAX) return id;
  throw argumentError(`the id of a signal must have 1 to ${KEY_BYTES_MAX} bytes of text, not ${describeValue(given)}`);
}
