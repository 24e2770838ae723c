/** Checks that a purge, replay, redrive or drop takes effect once, however many copies of its request arrive. */
import { decode } from '../../../src/ts/protocol/messages.js';
import { QUEUE_METHODS } from '../../../src/ts/protocol/queues/methods.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import type { RpcMethod } from '../../../src/ts/rpc/server/server.js';
import type { World } from '../replica/world.js';

const METHODS = ['PurgeGroup', 'ReplayGroup', 'RedriveMessages', 'DropMessages'] as const;

/** For each run, the count with which each step of a change was first answered, by any replica. */
const counts_of_runs = new WeakMap<World, Map<string, number>>();

/**
 * Wraps a replica's methods. All replies to the copies of one step must report the same number of messages. A copy
 * that took effect again would count other messages, usually none.
 */
export function checkRepeatedChanges(
  world: World,
  methods: Readonly<Record<string, RpcMethod>>,
): Record<string, RpcMethod> {
  const counts = counts_of_runs.get(world) ?? new Map<string, number>();
  counts_of_runs.set(world, counts);
  const checked = { ...methods };
  for (const method of METHODS) {
    const { request: request_name, response: response_name } = QUEUE_METHODS[method];
    const handle = methods[method] as RpcMethod;
    checked[method] = async (body, caller) => {
      const request = decode(request_name, body);
      const answer = await handle(body, caller);
      if (answer.result !== RetCode.OK || request.change === undefined) return answer;
      const { change, target } = request;
      const key = `${method} ${change.id} ${target?.queue_id} ${'step' in request ? request.step : 0}`;
      const { count } = decode(response_name, Buffer.concat(answer.body));
      const first = counts.get(key) ?? count;
      counts.set(key, first);
      if (count !== first) world.violation(`change applied twice: ${key} counted ${first} and then ${count} messages`);
      return answer;
    };
  }
  return checked;
}
