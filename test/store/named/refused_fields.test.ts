/**
 * Records which odd values of which fields each method refuses. Replicas apply commands unchecked, so a check that gets
 * lost lets a bad value into the log. After an intended change, set PHXQUEUE_TEST_RECORD=1 and review the diff.
 */
import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { hasReason } from '../../../src/ts/protocol/queues/errors.js';
import { QUEUE_METHODS, type QueueMethod } from '../../../src/ts/protocol/queues/methods.js';
import { SingleCaller } from '../../../src/ts/rpc/server/direct_caller.js';
import { startVirtual } from '../../support/virtual_store.js';
import { callService } from './master/fixture.js';
import { changesOf, prepareRequests } from './raw_requests.js';
import { recordedLines } from './recorded.js';

/** One more element than a batch may have. */
const LONG_LENGTHS = [1_001];
/** The odd numbers and texts that are tried, besides every list and every missing field. */
const VALUES = new Set<unknown>([-2, 1_001, 2 ** 32 - 1, 2 ** 53, '\ud800', 'x'.repeat(300)]);

/** A short name for a value, or undefined if it is not tried. */
function labelOf(value: unknown): string | undefined {
  if (value === undefined) return 'missing';
  if (value instanceof Uint8Array) return value.length === 0 ? undefined : 'long';
  if (Array.isArray(value)) {
    const element = value.length === 1 ? labelOf(value[0]) : `${value.length} elements`;
    return element && `[${element}]`;
  }
  if (!VALUES.has(value)) return undefined;
  return typeof value === 'string' ? (value.length === 1 ? 'surrogate' : 'long') : String(value);
}

test('each method refuses the recorded odd values of its fields, and no others', async (t) => {
  const { store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { lease_ms: 2 ** 25 }));
  const call = (method: QueueMethod, body: Uint8Array) => store.service.methods[method]?.(body, new SingleCaller());
  const { requests } = await run(prepareRequests(client, 'jobs', call));
  // No request changes the state, so each one meets the same queue.
  store.log.intercept = () => {
    throw new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded');
  };
  const refused = new Map<string, string[]>();
  for (const [method, valid] of Object.entries(requests) as [QueueMethod, object][]) {
    const isRefused = async (request: object) => {
      const error = await callService(store, method, {}, { target: undefined, ...request } as never).catch((e) => e);
      return hasReason(error, 'invalid_argument', 'request_too_large', 'message_too_large');
    };
    if (await run(isRefused(valid))) {
      refused.set(method, ['every request']);
      continue;
    }
    for (const { path, value, apply } of changesOf(QUEUE_METHODS[method].request, valid, LONG_LENGTHS)) {
      const label = labelOf(value);
      // All methods share the check of the target, but only an installation stores its partition number.
      if (label === undefined || (path.startsWith('target.') && method !== 'InstallPartition')) continue;
      const field = `${method}.${path}`;
      if (path !== 'target' && (await run(isRefused(apply(valid)))))
        refused.set(field, [...(refused.get(field) ?? []), label]);
    }
  }
  const lines = Array.from(refused, ([field, labels]) => `${field}: ${labels.join(', ')}`);
  t.deepEqual(lines, recordedLines('refused_fields.txt', lines));
});
