import test from 'ava';
import { SEQUENCE_LIMITS } from '../../../../../src/ts/store/shared/producer_sequences.js';
import { QueueConnection } from '../../../../../src/ts/store_client/queues/connection/connection.js';
import { like } from '../../../../support/like.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { TOPIC_ID } from '../../../requests.js';

test.serial(
  'a queue with too many senders refuses an evicted repetition, and its neighbour recognises one',
  async (t) => {
    const { cluster, client, clock, run } = startVirtual(t);
    const topology = () => ({ topic_id: TOPIC_ID, stores: cluster.stores });
    const connection = new QueueConnection({ rpc: cluster.rpc, topology, environment: clock });
    const { queue: payments } = await run(client.catalog.createQueue('payments'));
    const { queue: bulk } = await run(client.catalog.createQueue('bulk'));
    const send = (queue: typeof bulk, producer: number, age_ms = 0) => {
      const request = {
        messages: [{ body: Buffer.from('pay') }],
        producer_id: BigInt(producer),
        sequences: [1],
        age_ms,
      };
      return connection.callPartition('Send', { queue, index: 0 }, request);
    };
    await run(send(payments, 1));
    const { producers_max } = SEQUENCE_LIMITS;
    for (let first = 1; first <= producers_max; first += 1_024) {
      await run(Promise.all(Array.from({ length: 1_024 }, (_, at) => send(bulk, first + at))));
    }
    like(t, await run(send(payments, 1, 60_000)), { ids: [1], duplicates: [true] });
    const error = await t.throwsAsync(run(send(bulk, 1, 60_000)), { message: /"bulk" has had too many senders/ });
    like(t, error, { reason: 'sequence_settled', outcome_unknown: true });
    like(t, await run(send(bulk, producers_max + 1)), { ids: [producers_max + 1] });
  },
);
