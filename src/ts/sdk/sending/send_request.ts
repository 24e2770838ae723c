/** Repeats one numbered request until each of its messages is stored or has failed for good. */
import { Backoff } from '../../common/backoff.js';
import { now } from '../clock.js';
import { asPhxQueueError, fromProblem, isTransient, type PhxQueueError, withOutcome } from '../errors.js';
import { RETRY_BACKOFF, type Transport } from '../transport/transport.js';
import { pause } from '../waiting.js';
import { type ResultJson, resultsOf } from '../wire.js';
import type { Outgoing } from './outgoing.js';

/** With these codes a server refuses several messages, although it might accept some of them alone. */
const SHARED_CODES: ReadonlySet<string> = new Set([
  'invalid_argument',
  'message_too_large',
  'request_too_large',
  'queue_full',
  'upgrade_required',
]);

/** The confirmation that a message is on disk on a majority of its replicas. */
export interface SentMessage {
  /** The id that workers see. */
  readonly id: string;
  /** Whether the queue already had a message with this `dedupId`, possibly from an earlier attempt of this call. */
  readonly duplicate: boolean;
}

/** A message whose caller waits for the outcome. */
export interface PendingSend extends Outgoing {
  /** Shared by the calls of one turn of the event loop. */
  readonly deadline: { until_ms: number };
  readonly resolve: (sent: SentMessage) => void;
  readonly reject: (error: PhxQueueError) => void;
  state: 'waiting' | 'aborted' | 'sending' | 'stored';
  /** The latest failure. Its `outcomeUnknown` covers all attempts. */
  error: PhxQueueError | undefined;
}

/** Where the messages go, and the numbers by which the server recognizes a repetition. */
export interface SendTarget {
  readonly transport: Transport;
  readonly path: string;
  readonly producer_id: string;
  readonly settled_below: number;
  readonly began_ms: number;
  readonly until_ms: number;
  /** Called when some messages may have been stored, before the others are tried again. */
  readonly onRetry: () => void;
  /** Called with several messages that together are too large for a proxy. */
  readonly onTooLarge: (sends: readonly PendingSend[]) => void;
}

/** Resolves the messages that get stored, and sets `error` in the others. It never rejects. */
export async function sendRequest(target: SendTarget, sends: readonly PendingSend[], first: number): Promise<void> {
  const backoff = new Backoff(RETRY_BACKOFF);
  while ((await attempt(target, sends, first)) && hasError(sends, isTransient)) {
    const pause_ms = backoff.next();
    if (now() + pause_ms >= target.until_ms) return;
    target.onRetry();
    await pause(pause_ms);
  }
  if (sends.length === 1) return;
  if (hasError(sends, ({ code, status }) => code === 'bad_reply' && status === 413)) target.onTooLarge(sends);
  else if (!hasError(sends, ({ code }) => SHARED_CODES.has(code))) return;
  // Halving finds the messages at fault, so that the other callers do not fail with them.
  const middle = sends.length >> 1;
  const [head, tail] = [sends.slice(0, middle), sends.slice(middle)];
  if (hasError(head)) await sendRequest(target, head, first);
  const head_error = head.find(({ error }) => error?.retryable || error?.outcomeUnknown)?.error;
  if (head_error !== undefined) for (const send of tail) fail(send, withOutcome(head_error, false), false);
  else if (hasError(tail)) await sendRequest(target, tail, first + middle);
}

/**
 * Returns whether another attempt may help. It does not if the transport has done all useful retries, or if only a store
 * that is down has failed: waiting for that store would hold up the later messages for the others.
 */
async function attempt(target: SendTarget, sends: readonly PendingSend[], first_sequence: number): Promise<boolean> {
  const { transport, path, producer_id: id, settled_below, until_ms } = target;
  const messages = sends.map(({ json }) => json);
  // A pub ignores the numbers, and refuses a request with this mark instead of storing duplicates.
  const bodyOf = (repeated?: true): object => ({ messages, producer: { id, first_sequence, settled_below, repeated } });
  const repeats = sends.some(({ state, error }) => state === 'stored' || error?.outcomeUnknown) || undefined;
  const earlierMs = repeats && target.began_ms;
  const options = { body: bodyOf(repeats), earlierMs, repeatable: true, timeoutMs: until_ms - now() };
  // The transport may repeat the request, and then only it knows that an attempt may have been stored.
  let was_repeated = false;
  const onRepeat = (): object => {
    was_repeated = true;
    return bodyOf(true);
  };
  try {
    const results = resultsOf(await transport.request('POST', path, { onRepeat, ...options }), sends.length, 'id');
    for (const [at, send] of sends.entries()) record(send, results[at] ?? {}, was_repeated);
    return results.some(({ error }) => error !== undefined && error.down_store === undefined);
  } catch (caught) {
    const error = asPhxQueueError(caught);
    // The failure that led to the repetition tells the caller more than its refusal.
    for (const send of sends) fail(send, error.code === 'not_repeatable' ? (send.error ?? error) : error, false);
    return false;
  }
}

function record(send: PendingSend, { id = '', duplicate, error }: ResultJson, was_repeated: boolean): void {
  if (error !== undefined) {
    fail(send, fromProblem(error), was_repeated);
    return;
  }
  send.state = 'stored';
  send.error = undefined;
  send.resolve({ id, duplicate: duplicate === true && send.json.dedup_id !== undefined });
}

function fail(send: PendingSend, error: PhxQueueError, is_unknown: boolean): void {
  if (send.state === 'stored') return;
  send.error = withOutcome(error, is_unknown || error.outcomeUnknown || send.error?.outcomeUnknown === true);
}

function hasError(sends: readonly PendingSend[], matches: (error: PhxQueueError) => boolean = () => true): boolean {
  return sends.some(({ error }) => error !== undefined && matches(error));
}
