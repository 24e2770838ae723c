import type { PlantedMutant } from '../../../support/mutants.js';

/** The bugs in overlapping leases and channels that the simulator must find. */
export const STREAM_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a channel keeps the leases that it cannot deliver',
    violation: /abandoned channel lease:/,
    changes: [
      {
        file: 'store_client/queues/receiving/channels.js',
        from: 'this.#host.receiver.release(leases)',
        to: 'Promise.resolve()',
      },
    ],
  },
  {
    name: 'an overlapping command leases messages after an empty one',
    violation: /gap in request ids:/,
    changes: [
      { file: 'store/named/replicated/leases/grant.js', from: '!followsDelivery(group, command)', to: 'false' },
    ],
  },
];
