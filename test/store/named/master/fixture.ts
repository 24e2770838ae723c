/** Calls the methods of a virtual store once, without the checks, stamps and retries of a client. */
import type { ExecutionContext } from 'ava';
import { decode, encode } from '../../../../src/ts/protocol/messages.js';
import { QueueError, type QueueErrorReason } from '../../../../src/ts/protocol/queues/errors.js';
import {
  type ArgumentsOf,
  QUEUE_METHODS,
  type QueueMethod,
  type ResponseOf,
} from '../../../../src/ts/protocol/queues/methods.js';
import { RetCode, retCodeName } from '../../../../src/ts/protocol/ret_code.js';
import { SingleCaller } from '../../../../src/ts/rpc/server/direct_caller.js';
import type { QueueService } from '../../../../src/ts/store/host/service.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type { OutgoingMessage } from '../../../../src/ts/store_client/queues/sending/sender.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { TOPIC_ID } from '../../requests.js';
import { message, sendAll } from '../fixture.js';
import { HOUR_MS } from '../shared_store.js';

/** The target of the methods of the catalog. */
export const CATALOG = { topic_id: TOPIC_ID, store_id: 1 };

/** Rejects with the QueueError of the reply, or with an Error whose message is the name of its return code. */
export async function callService<Method extends QueueMethod>(
  { service }: { readonly service: QueueService },
  method: Method,
  target: object,
  fields: ArgumentsOf<Method>,
): Promise<ResponseOf<Method>> {
  const { request, response } = QUEUE_METHODS[method as QueueMethod];
  const answer = await service.methods[method]?.(
    encode(request, Object.assign({ target }, request === 'LeaseRequest' && { stable_keys: true }, fields) as object),
    new SingleCaller(),
  );
  const [result, body] = [answer?.result ?? RetCode.SYS, Buffer.concat(answer?.body ?? [])];
  if (result === RetCode.OK) return decode(response, body) as ResponseOf<Method>;
  if (result !== RetCode.QUEUE) throw new Error(retCodeName(result));
  const { reason, detail, outcome_unknown } = decode('QueueFailure', body);
  throw new QueueError(reason as QueueErrorReason, detail, outcome_unknown);
}

/** Starts a store with the queue "jobs". `settings` may name "failed" as its dead-letter queue. */
export async function startMaster(t: ExecutionContext, settings: NewQueueSettings = {}, level?: number) {
  const virtual = startVirtual(t);
  const { cluster, clock, store, client, run } = virtual;
  store.log.level = level ?? store.log.level;
  cluster.history_bytes_max = 2 ** 30;
  if (settings.dead_letter_queue) await run(client.catalog.createQueue(settings.dead_letter_queue));
  const { queue } = await run(client.catalog.createQueue('jobs', { lease_ms: HOUR_MS, ...settings }));
  const target = store.queues.connection.targetOf({ queue, index: 0, group_id: 1 });
  /** Starts a call to the first partition and group of "jobs". */
  const begin = <Method extends QueueMethod>(method: Method, fields: ArgumentsOf<Method>) =>
    callService(store, method, target, fields);
  return {
    ...virtual,
    queue,
    target,
    begin,
    call: <Method extends QueueMethod>(method: Method, fields: ArgumentsOf<Method>) => run(begin(method, fields)),
    callCatalog: <Method extends QueueMethod>(method: Method, fields: ArgumentsOf<Method>) =>
      run(callService(store, method, CATALOG, fields)),
    send: (...messages: (string | OutgoingMessage)[]) =>
      run(sendAll(client, 'jobs', ...messages.map((each) => (typeof each === 'string' ? message(each) : each)))),
    receive: (options: object = {}) => run(client.receive('jobs', { max: 1_000, ...options })),
    /** The stamp of a first attempt of a change. */
    stamp: (id = 'change') => ({ id, sent_ms: clock.wall_ms(), timeout_ms: 60_000, age_ms: 0 }),
  };
}
