import type { Init, QueueTarget } from '../../protocol/messages.js';
import type { QueueMethod, RequestOf, ResponseOf } from '../../protocol/queues/methods.js';
import type { RpcCaller } from '../../rpc/server/connection.js';

/** The handler of each method. It gets the checked target of the request, and throws QueueError or RefusalError. */
export type Handlers = {
  readonly [Method in QueueMethod]: (
    target: QueueTarget,
    request: RequestOf<Method>,
    caller: RpcCaller,
  ) => Init<ResponseOf<Method>> | Promise<Init<ResponseOf<Method>>>;
};
