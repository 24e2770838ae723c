/** Serves the statuses of a message to a browser, as server-sent events. */
import { startTimer, stopTimer } from '../base/clock.js';
import { PhxQueueError } from '../base/errors.js';
import type { GroupStatus } from '../formats/group_status.js';

/** Proxies close a connection that has been silent for 30 to 60 s. */
const HEARTBEAT_MS = 15_000;
const HEADERS = {
  'content-type': 'text/event-stream; charset=utf-8',
  // Compression and the buffers of nginx would hold events back.
  'cache-control': 'no-cache, no-transform',
  'x-accel-buffering': 'no',
};

/**
 * Turns the statuses of `Queue.follow` into a response for an `EventSource`. Each event has the JSON of a status's `state`,
 * `attempts`, `waitingFor`, `progress`, `runningStep`, `waitingStep`, `children`, `outcome` and `result`, and no texts of
 * errors. If following fails, the last event has only `error`, with a code such as `message_not_found`. The page should
 * close its `EventSource` after an `outcome`, because that reconnects otherwise. A closed page ends the wait.
 */
export function toEventStream(statuses: AsyncIterable<GroupStatus>): Response {
  const iterator = statuses[Symbol.asyncIterator]();
  const encoder = new TextEncoder();
  let heartbeat: NodeJS.Timeout | undefined;
  let is_cancelled = false;
  /** The status that has been asked for, and has not arrived before the last heartbeat. */
  let next: Promise<{ data?: object; is_last: boolean }> | undefined;

  async function pull(controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> {
    next ??= iterator.next().then(
      ({ done, value }) => (done ? { is_last: true } : { data: publicPartOf(value), is_last: false }),
      (error: unknown) => ({
        data: { error: error instanceof PhxQueueError ? error.code : 'internal' },
        is_last: true,
      }),
    );
    const silence = new Promise<undefined>((resolve) => {
      heartbeat = startTimer(() => resolve(undefined), HEARTBEAT_MS);
    });
    const event = await Promise.race([next, silence]);
    stopTimer(heartbeat);
    if (is_cancelled) return;
    if (event === undefined) return controller.enqueue(encoder.encode(':\n\n'));
    next = undefined;
    // JSON has no raw line breaks, so no value can end its event or begin another one.
    if (event.data !== undefined) controller.enqueue(encoder.encode(`data: ${JSON.stringify(event.data)}\n\n`));
    if (event.is_last) controller.close();
  }

  async function cancel(): Promise<void> {
    is_cancelled = true;
    stopTimer(heartbeat);
    await iterator.return?.();
  }

  // A response that is never read, such as that to a HEAD request, must start no wait.
  return new Response(new ReadableStream({ pull, cancel }, { highWaterMark: 0 }), { headers: HEADERS });
}

function publicPartOf(status: GroupStatus): object {
  const { state, attempts, waitingFor, progress, runningStep, waitingStep, children, outcome, result } = status;
  return { state, attempts, waitingFor, progress, runningStep, waitingStep, children, outcome, result };
}
