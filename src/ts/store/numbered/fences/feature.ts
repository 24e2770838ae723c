/**
 * This folder implements fencing tokens, which stop a consumer that has lost a queue's lock from fetching or
 * acknowledging items. The token is the version of the lock, and the store replicates the highest token it has seen.
 */
import type { Feature } from '../../host/state/feature.js';
import { FENCE_FORMAT, type FenceCommand } from './command.js';
import { GroupFences } from './state.js';

/** Registers FENCE and the snapshot section "fences". */
export const FENCES_FEATURE: Feature<{ fences: GroupFences }, FenceCommand> = {
  level: 0,
  commands: [
    {
      apply({ fences }, { features }): void {
        for (const fence of fences) features.fences.set(fence);
      },
      ...FENCE_FORMAT,
    },
  ],
  sections: { fences: ({ features }) => features.fences.encode() },
  decode: (sections) => GroupFences.decode(sections.get('fences')),
};
