/**
 * This folder deduplicates the items of idempotent producers. A producer numbers its items, so the store recognizes an
 * item that is sent again after a lost reply, and does not append it twice.
 */

import type { Feature } from '../../host/state/feature.js';
import { GroupSequences } from '../../shared/producer_sequences.js';

/** Registers the snapshot section "sequences". Deduplication has no command: ADD and DELAY update its state. */
export const DEDUP_FEATURE: Feature<{ sequences: GroupSequences }> = {
  level: 0,
  commands: [],
  sections: { sequences: ({ features }) => features.sequences.encode() },
  decode: (sections) => GroupSequences.decode(sections.get('sequences')),
};
