/** Reads the sequence numbers by which a store deduplicates resent items. See docs/from-files/wire-protocol.md. */

import { WireReader } from '../common/encoding/wire_reader.js';
import { PhxError } from '../errors.js';
import { AddRequestTag, SequenceRunTag } from './generated/types.js';

/** The producer of an Add request and the sequence numbers of its items. */
export interface AddSequences {
  /** The producer id, as 16 hexadecimal digits. */
  readonly producer: string;
  /** The producer will not send a lower sequence number to this queue again. */
  readonly settled_below: number;
  /** The sequence numbers of all the request's items, in item order. */
  readonly runs: readonly SequenceRun[];
}

/** Adjacent items with consecutive sequence numbers from `first`. If `first` is 0, these items have none. */
export interface SequenceRun {
  readonly first: number;
  readonly items: number;
}

const PRODUCER_BYTES = 8;
const NO_PRODUCER = '0'.repeat(2 * PRODUCER_BYTES);

/**
 * Returns the sequence numbers of a request, or null if its items have none. It does not validate the items. Throws
 * PhxError PROTOBUF_PARSE if the sequence numbers are malformed or their count differs from the item count.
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
        producer = producerHex(body, start);
        break;
      }
      case AddRequestTag.sequence_runs:
        runs.push(scanRun(reader));
        break;
      case AddRequestTag.settled_below:
        settled_below = checkSafeInteger(reader.uint64Number());
        break;
      default:
        reader.skip(tag);
    }
  }
  if (producer === NO_PRODUCER || runs.every(({ first }) => first === 0)) return null;
  const numbered = runs.reduce((sum, run) => sum + run.items, 0);
  if (numbered !== items)
    throw new PhxError('PROTOBUF_PARSE', `the Add has ${numbered} sequence numbers for ${items} items`);
  return { producer, settled_below, runs: runs.filter((run) => run.items > 0) };
}

function scanRun(reader: WireReader): SequenceRun {
  const outer_end = reader.enter();
  let first = 0;
  let items = 0;
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === SequenceRunTag.first) first = checkSafeInteger(reader.uint64Number());
    else if (tag === SequenceRunTag.items) items = reader.uint32();
    else reader.skip(tag);
  }
  reader.end = outer_end;
  checkSafeInteger(first + items);
  return { first, items };
}

function producerHex(body: Uint8Array, start: number): string {
  let digits = '';
  for (let i = PRODUCER_BYTES - 1; i >= 0; i -= 1) digits += (body[start + i] ?? 0).toString(16).padStart(2, '0');
  return digits;
}

function checkSafeInteger(value: number): number {
  if (!Number.isSafeInteger(value)) throw new PhxError('PROTOBUF_PARSE', 'a sequence number exceeds 2^53 - 1');
  return value;
}
