/** Workflows with undos. Every request is sent twice, and all requests of earlier leases again under each new lease. */
import type { ExecutionContext } from 'ava';
import { hasReason } from '../../../../../src/ts/protocol/queues/errors.js';
import { UNDO_PREFIX } from '../../../../../src/ts/protocol/queues/workflows.js';
import { hashOf, hashText } from '../../../../../src/ts/store/delivery/names.js';
import type { NewQueueSettings } from '../../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type {
  SpawnPart,
  StepFailure,
  StepRecord,
} from '../../../../../src/ts/store_client/queues/workflows/workflow_client.js';
import { HOUR_MS, startWorkflows } from '../fixture.js';

/** Both queues have stable keys and a history. */
export async function startUndos(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const base = { stable_keys: true, history_ms: 24 * HOUR_MS };
  const world = await startWorkflows(t, { ...base, ...settings }, base);
  const { client, run, clock } = world;
  const { workflows } = client;
  const sent: { id: string; request: () => Promise<unknown> }[] = [];

  async function next(queue = 'orders') {
    const job = await world.next(queue);
    const { id, receipt } = job;
    for (const late of sent.filter((each) => each.id === id)) {
      await late.request().catch((error: unknown) => {
        if (!hasReason(error, 'lease_lost')) throw error;
      });
    }
    const write = { receipt, generation: job.progress?.generation };
    const twice = async <Reply>(request: () => Promise<Reply>): Promise<Reply> => {
      const reply = await request();
      t.deepEqual(await request(), reply);
      sent.push({ id, request });
      return reply;
    };
    const record = (fields: Omit<StepRecord, 'receipt'>) =>
      twice(() => run(workflows.record(queue, { ...write, ...fields })));
    const begin = (name: string, action_key = `key of ${name}`) => record({ begin: { name, action_key } });
    /** Resolves to the names of the undos, to "suspended", or to "dead: " and the reason. */
    async function undo(reason?: string): Promise<string[] | string> {
      const reply = await twice(() => run(workflows.undo(queue, { reason, ...write })));
      if (reply.suspended) return 'suspended';
      return reply.undos.length > 0 ? reply.undos.map(({ name }) => name) : `dead: ${reply.dead_reason}`;
    }
    const undone = (name: string) => record({ name: UNDO_PREFIX + name });
    return {
      ...job,
      write,
      record,
      begin,
      undo,
      undone,
      beginFinal: (name: string) => record({ begin: { name, final: true } }),
      /** Begins and records steps with undos. */
      async steps(...names: string[]): Promise<void> {
        for (const name of names) {
          await begin(name);
          await record({ name, value: '1' });
        }
      },
      fail: (name: string, failure: Partial<StepFailure>) => twice(() => job.fail(name, failure)),
      invoke: (name: string, rest: Partial<SpawnPart> = {}) =>
        twice(() => job.invoke(name, { on_dead_child: 'wait_unless_refused', ...rest })),
      awaitInvoke: (name: string) => job.suspend({ pending: [{ name }] }),
      /** Runs all undos, and nacks if the server says so. Resolves to the undone steps and the last answer. */
      async undoAll(reason?: string): Promise<string[]> {
        const first = await undo(reason);
        const names = typeof first === 'string' ? [] : first;
        for (const name of names) await undone(name);
        const last = String(names.length === 0 ? first : await undo());
        if (last.startsWith('dead: ')) await job.nack({ dead: true, reason: last.slice(6) });
        return [...names, last];
      },
      /** Those of some steps whose keys a redrive has renewed. */
      renewed: (...names: string[]) =>
        names.filter((name) => job.progress?.repeats.some(({ name_hash }) => name_hash === hashText(hashOf(name)))),
    };
  }

  const id = await world.send();
  return {
    ...world,
    id,
    next,
    order: await next(),
    abort: (options = {}) => run(client.status.abort('orders', id, { reason: 'cancelled', ...options })),
    status: async (of = id, queue = 'orders') => (await run(client.status.find(queue, of))).groups[0],
    replay: (options = {}) => run(client.admin.replay('orders', 'default', 0, undefined, options)),
    /** Lets the stores pass aborts and outcomes between parents and children. */
    settle: () => clock.advance(3_000),
  };
}

/** The status of a message that has ended as aborted. */
export const ABORTED = { state: 'settled', details: { outcome: 'aborted' } } as const;
