/** How the searches of listings and actions divide their work. */
import type { MessageRef } from '../../../../queue/tables/message_ref.js';

/** A request ends with its next step this long after it has arrived, well before its client would repeat it. */
export const REQUEST_MS_MAX = 1_000;
/** A record that lies apart from the previous one counts as this much larger in its step. */
const SEEK_BYTES = 1_024;

/** The references from an index on whose records one step reads. The gaps between the records count too. */
export function nextStep(refs: readonly MessageRef[], first: number, bytes_max: number): MessageRef[] {
  let end = first;
  let previous: MessageRef | undefined;
  for (let bytes = 0, ref = refs[end]; ref !== undefined && bytes < bytes_max; ref = refs[++end]) {
    const distance =
      previous?.instance === ref.instance ? Math.abs(ref.offset - previous.offset) : Number.POSITIVE_INFINITY;
    bytes += Math.min(Math.max(distance, ref.length), ref.length + SEEK_BYTES);
    previous = ref;
  }
  return refs.slice(first, end);
}
