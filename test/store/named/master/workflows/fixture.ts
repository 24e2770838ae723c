/** Watches and limits the masters of ../../workflows/fixture.ts. */
import type { QueueMethod } from '../../../../../src/ts/protocol/queues/methods.js';
import { MASTER_LIMITS, type MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../../src/ts/store/host/named_queues.js';
import type { VirtualStore } from '../../../../support/virtual_store.js';
import type { startWorkflows } from '../../workflows/fixture.js';

export type World = Awaited<ReturnType<typeof startWorkflows>>;

/** Restarts both stores with some other limits. */
export function restartWithLimits({ cluster, restart }: World, limits: Partial<MasterLimits>): void {
  cluster.createQueues = (_store, options) => new NamedQueues({ ...options, limits: { ...MASTER_LIMITS, ...limits } });
  restart();
}

/** Lists the operations that a store's present process proposes from now on, except ticks. */
export function watchOperations({ queues: { context } }: VirtualStore): string[] {
  const operations: string[] = [];
  const apply = context.apply.bind(context);
  context.apply = (target, operation, fields, change) => {
    if (operation !== 'tick') operations.push(operation);
    return apply(target, operation, fields, change);
  };
  return operations;
}

/** Counts the calls of a method that a store's present process gets. Each call first waits for `before`. */
export function watchCalls({ queues: { handlers } }: VirtualStore, method: QueueMethod, before?: () => unknown) {
  const calls = { count: 0 };
  const handle = handlers[method];
  const counting = async (...call: unknown[]) => {
    calls.count += 1;
    await before?.();
    return Reflect.apply(handle, undefined, call);
  };
  Object.assign(handlers, { [method]: counting });
  return calls;
}
