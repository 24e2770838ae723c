/** Deliberate bugs that the pair simulator must catch. */
import type { PlantedMutant } from '../../../support/mutants.js';

export const PAIR_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a later retry precedes the messages of its key that have come back',
    violation: /each key is delivered in order/,
    changes: [
      { file: 'store/queue/lanes/key_order.js', from: "hasFeature(this.#source.level, 'restored_order')", to: 'false' },
    ],
  },
];
