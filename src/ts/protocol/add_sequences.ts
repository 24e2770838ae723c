/** The sequences of an Add request: what makes an item that is sent again known as the same (docs/wire-format.md). */
import { PhxError } from '../errors.js';
import { AddRequestTag, SequenceRunTag } from './generated/types.js';
import { WireReader } from './wire_reader.js';

/** Who sends the items of a request, and the number of each. */
export interface AddSequences {
  /** 16 hexadecimal digits. */
  readonly producer: string;
  /** Lower sequences of the producer are not sent to this queue any more. */
  readonly settled_below: number;
  /** Of all items, in their order. */
  readonly runs: readonly SequenceRun[];
}

/** Items whose sequences rise by one from the first on; where that is 0, they have none. */
export interface SequenceRun {
  readonly first: number;
  readonly items: number;
}

const PRODUCER_BYTES = 8;
const NO_PRODUCER = '0'.repeat(2 * PRODUCER_BYTES);

/**
 * The sequences of a request, or null if its items have none. Throws PhxError PROTOBUF_PARSE if they cannot be read or are not
 * as many as the items; does not look into the items.
 */
export function scanAddSequences(body: Uint8Array): AddSequences | null {
  const reader = new WireReader(body);
  let producer = NO_PRODUCER;
  let settled_below = 0;
  let items = 0;
  const runs: SequenceRun[] = [];
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    switch (tag) {
      case AddRequestTag.items:
        reader.pos = reader.contentEnd();
        items += 1;
        break;
      case AddRequestTag.producer_id: {
        const start = reader.pos;
        reader.skip(tag);
        producer = hexOf(body, start);
        break;
      }
      case AddRequestTag.sequence_runs:
        runs.push(scanRun(reader));
        break;
      case AddRequestTag.settled_below:
        settled_below = safe(reader.uint64Number());
        break;
      default:
        reader.skip(tag);
    }
  }
  if (producer === NO_PRODUCER || runs.every(({ first }) => first === 0)) return null;
  const claimed = runs.reduce((sum, run) => sum + run.items, 0);
  if (claimed !== items) throw new PhxError('PROTOBUF_PARSE', `${claimed} sequences for ${items} items`);
  return { producer, settled_below, runs: runs.filter((run) => run.items > 0) };
}

function scanRun(reader: WireReader): SequenceRun {
  const outer_end = reader.end;
  reader.end = reader.contentEnd();
  let first = 0;
  let items = 0;
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === SequenceRunTag.first) first = safe(reader.uint64Number());
    else if (tag === SequenceRunTag.items) items = reader.uint32();
    else reader.skip(tag);
  }
  reader.end = outer_end;
  safe(first + items);
  return { first, items };
}

function hexOf(body: Uint8Array, start: number): string {
  let digits = '';
  for (let i = PRODUCER_BYTES - 1; i >= 0; i -= 1) digits += (body[start + i] ?? 0).toString(16).padStart(2, '0');
  return digits;
}

function safe(value: number): number {
  if (!Number.isSafeInteger(value)) throw new PhxError('PROTOBUF_PARSE', 'a sequence is above 2^53');
  return value;
}
