/** Reads from an HTTP request what makes its change take effect at most once, and only while its caller waits. */
import { randomUUID } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { FastifyReply, FastifyRequest } from 'fastify';
import type { ChangeStamp } from '../../protocol/messages.js';
import { ASSUMED_AGE_MS, beganMs, checkAwaited } from '../../protocol/queues/change_stamp.js';
import { QueueError } from '../../protocol/queues/errors.js';
import type { Change } from '../../store_client/queues/admin/change.js';
import type { AttemptTimes, ChangeOptions } from '../api/exchange.js';
import { ApiError } from '../api/problem.js';
import { Type } from '../api/schema.js';
import { hasClientEnded } from './overload/paced_input.js';

const STAMP = /^id=([\w-]{16,64}), *sent=(-?\d{1,15}), *timeout=(\d{1,15}), *age=(\d{1,12})$/;
const STAMP_RULE =
  'PhxQueue-Change must have the form "id=ID, sent=MS, timeout=MS, age=MS", with an id of 16 to 64 letters, digits and dashes';

/** The request header of an administrative change, for the OpenAPI document. */
export const CHANGE_HEADERS = Type.Object({
  'PhxQueue-Change': Type.Optional(
    Type.String({
      pattern: STAMP.source,
      description:
        'Makes the change take effect at most once: `id=ID, sent=MS, timeout=MS, age=MS`. `id` is random, and the ' +
        'same in all attempts. `sent` is the time of this attempt since 1970, and `timeout` is how long the client ' +
        'waits for it. `age` is the time since the first attempt if an earlier one may have taken effect, or else 0.',
    }),
  ),
});

/** Starts the change that a request of the API or of an AWS SDK asks for. Rejects if its caller no longer waits. */
export async function beginChange(reply: FastifyReply, clock: () => number): Promise<ChangeOptions> {
  const { request } = reply;
  // A process that was paused reads a request one turn of the event loop before it reads the end of the connection.
  await nextTurn();
  await nextTurn();
  const { socket, headers } = request;
  if (hasClientEnded(socket)) throw new QueueError('unavailable', 'the caller has closed its connection');
  const gone = new AbortController();
  reply.raw.once('close', () => gone.abort());
  const text = headers['phxqueue-change'];
  if (text === undefined) return { change: unstampedChange(request), signal: gone.signal };
  const stamp = parseStamp(String(text));
  const now_ms = clock();
  const monotonic_ms = performance.now();
  reply.header('phxqueue-time', now_ms);
  checkAwaited(stamp, now_ms);
  const change = {
    id: stamp.id,
    began_ms: monotonic_ms - (now_ms - beganMs(stamp, now_ms)),
    until_ms: monotonic_ms + Math.min(stamp.timeout_ms, stamp.sent_ms + stamp.timeout_ms - now_ms),
    is_repeated: stamp.age_ms > 0,
  };
  return { change, signal: gone.signal };
}

/** Reads the times of a send or receive from its header, which may be missing or malformed. */
export function stampedTimes({ headers }: Pick<FastifyRequest, 'headers'>): AttemptTimes {
  const [, , sent, timeout, age] = STAMP.exec(String(headers['phxqueue-change'])) ?? [];
  if (sent === undefined) return {};
  return { timeout_ms: Number(timeout), age_ms: Number(age), sent_ms: Number(sent) };
}

function parseStamp(text: string): ChangeStamp {
  const [, id, sent, timeout, age] = STAMP.exec(text) ?? [];
  if (id === undefined) throw new ApiError('invalid_request', STAMP_RULE);
  return { id, sent_ms: Number(sent), timeout_ms: Number(timeout), age_ms: Number(age) };
}

/** The AWS SDKs give all attempts of a call one id, and number them. Any other request is a change of its own. */
function unstampedChange({ headers }: FastifyRequest): Change {
  const id = headers['amz-sdk-invocation-id'];
  const is_repeated = Number(/\battempt=(\d+)/.exec(String(headers['amz-sdk-request']))?.[1]) > 1;
  return {
    id: typeof id === 'string' && id !== '' ? id : randomUUID(),
    began_ms: performance.now() - (is_repeated ? ASSUMED_AGE_MS : 0),
    until_ms: Number.POSITIVE_INFINITY,
    is_repeated,
  };
}
