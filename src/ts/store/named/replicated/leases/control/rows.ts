/** Tables of facts about single messages. They are message tables, so their rows cost no objects and no copying. */
import type { MessageRef } from '../message_ref.js';

/** A row at the position `id`. Each table says what its other fields mean. By default it refers to no record. */
export function rowFor(id: number, fields: Partial<MessageRef>): MessageRef {
  // biome-ignore format: the fields share lines.
  return {
    position: id, id, key_hash: 0, time_ms: 0, instance: Number.POSITIVE_INFINITY, offset: 0, length: 0, checksum: 0,
    attempts: 0, lane: 0, ...fields,
  };
}
