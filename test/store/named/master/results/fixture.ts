/** The master of ../fixture.ts with small limits, and the steps that give a message an outcome. */
import type { ExecutionContext } from 'ava';
import { MASTER_LIMITS, type MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../../src/ts/store/host/named_queues.js';
import type { NewQueueSettings } from '../../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { receiptsOf } from '../../fixture.js';
import { startMaster } from '../fixture.js';

/** The fields of a message that the next such message replaces. */
export const REPLACEABLE = { dedup_id: 'd', dedup_mode: 'replace' };

/** Starts a store with the queue "jobs". */
export async function startJobs(t: ExecutionContext, settings: NewQueueSettings = {}, level?: number) {
  const master = await startMaster(t, settings, level);
  const { cluster, store, client, run, send, receive } = master;
  const next = async () => receiptsOf(await receive({ max: 1 }));
  return {
    ...master,
    ackNext: async () => run(client.leases.ack('jobs', await next())),
    /** Sends a message for each reason, which is also its body, and makes it a dead letter. Resolves to the ids. */
    async reject(...reasons: string[]) {
      const ids = await send(...reasons);
      for (const reason of reasons) await run(client.leases.nack('jobs', await next(), { dead: true, reason }));
      return ids;
    },
    /** Restarts the store with other limits. */
    limit({ waits_max = 100, ...limits }: Partial<MasterLimits & { waits_max: number }>) {
      const wait_limits = { waits_max, wait_max_ms: 60_000 };
      cluster.createQueues = (_store, options) =>
        new NamedQueues({ ...options, wait_limits, limits: { ...MASTER_LIMITS, ...limits } });
      store.restart();
    },
    /** Makes a change that is applied just before the next command. */
    overtake(change: () => Promise<unknown>) {
      store.log.intercept = () => {
        store.log.refuse(null);
        return change();
      };
    },
  };
}

export type Master = Awaited<ReturnType<typeof startJobs>>;
