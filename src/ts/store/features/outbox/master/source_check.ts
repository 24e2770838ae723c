import type { DurableSource } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import { checkKey } from '../../../../protocol/queues/limits.js';

/** Throws QueueError unless the source of a send fits the ascending numbers of its messages. */
export function checkDurableSource(source: DurableSource, sequences: readonly number[]): void {
  checkArgument(source.id !== '', 'the source needs an id');
  checkKey('source.id', source.id);
  checkInteger('source.last_sequence', source.last_sequence, sequences.at(-1) ?? 1);
  checkInteger('source.previous_sequence', source.previous_sequence, 0, (sequences[0] ?? source.last_sequence) - 1);
}
