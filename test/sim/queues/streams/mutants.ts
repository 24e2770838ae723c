import type { PlantedMutant } from '../../../support/mutants.js';

const SUBSCRIPTION = 'store/delivery/subscriptions/subscription.js';

/** The bugs in overlapping leases, channels, credit and request ids that the simulator must find. */
export const STREAM_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a channel keeps the leases that it cannot deliver',
    violation: /abandoned channel lease:/,
    changes: [
      {
        file: 'store_client/queues/receiving/channels.js',
        from: 'this.#host.calls.release(leases)',
        to: 'Promise.resolve()',
      },
    ],
  },
  {
    name: 'a channel takes credit that the others have reserved',
    violation: /assertion failed: channels reserve no more than the credit/,
    changes: [
      { file: 'store_client/queues/receiving/channels.js', from: 'Math.min(even_part, unreserved)', to: 'even_part' },
    ],
  },
  {
    name: 'a channel delivers while another delivery is being written',
    violation: /assertion failed: a delivery begins after the previous one has been written/,
    changes: [
      { file: 'store_client/queues/receiving/channels.js', from: 'is_wanted && credit.is_writing', to: 'false' },
    ],
  },
  {
    name: "a gateway's receives all use the subscription's first request id",
    violation: /assertion failed: a delivery has the next request id of its series/,
    changes: [
      {
        file: 'store_client/queues/receiving/subscription.js',
        from: 'request_id: this.#ids.next,\n            repeated',
        to: 'request_id: this.#options.request_id,\n            repeated',
      },
    ],
  },
  {
    name: 'an overlapping command leases messages after an empty one',
    violation: /gap in request ids:/,
    changes: [{ file: 'store/queue/grant.js', from: '!followsDelivery(group, command)', to: 'false' }],
  },
  {
    name: "a line allots an even part of the messages whatever the subscription's credit",
    violation: /assertion failed: an allotment is within the credit/,
    changes: [
      {
        file: 'store/delivery/subscriptions/allotments.js',
        from: 'Math.min(credit, Math.ceil(free / rivals))',
        to: 'Math.ceil(free / rivals)',
      },
    ],
  },
  {
    name: 'a subscription overlaps its leases after they have used all of its credit',
    violation: /assertion failed: a subscription in line has credit/,
    changes: [{ file: SUBSCRIPTION, from: ' || this.credit <= 0', to: '' }],
  },
  {
    name: 'a subscription keeps the commands behind an empty one, and so skips a request id',
    violation: /assertion failed: the oldest command has the request id of the next delivery/,
    changes: [
      { file: SUBSCRIPTION, from: '#skipEmpty() {\n        this.#releaseLaterCommands();', to: '#skipEmpty() {' },
    ],
  },
];
