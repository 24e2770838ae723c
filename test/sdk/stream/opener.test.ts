/** When a stream is opened, against a connector that never connects. */
import test from 'ava';
import { FrameKind } from '../../../src/ts/common/stream/stream_frames.js';
import type { Attempt } from '../../../src/ts/sdk/transport/attempt.js';
import { ServerClock } from '../../../src/ts/sdk/transport/server_clock.js';
import { StreamOpener } from '../../../src/ts/sdk/transport/stream_opener.js';

const CALL = { kind: FrameKind.WATCH, queue: 'any' };
const ATTEMPT: Attempt = { target: CALL, headers: {}, body: {}, timeout_ms: 60_000, signal: undefined };

function setUp(is_required: boolean) {
  const counts = { connections: 0 };
  const connect = (_address: object, onEnd: (error: Error) => void): void => {
    counts.connections += 1;
    onEnd(new Error('refused'));
  };
  const target = { url: 'http://127.0.0.1:1', connector: { connect } as never, is_required, failover_ms: 60_000 };
  return { counts, opener: new StreamOpener({ ...target, clock: new ServerClock(), onRelayed: () => false }) };
}

test('a watch opens a stream that the server has not offered only if the client requires one', async (t) => {
  for (const is_required of [true, false]) {
    const { opener } = setUp(is_required);
    opener.sendIfOpen(CALL, ATTEMPT);
    // `prepare` returns nothing while a stream is being opened.
    const opening = opener.prepare({});
    t.is(opening === undefined, is_required);
    await opening;
  }
});

test('a client that closes while its stream is being opened makes no connection', async (t) => {
  const { opener, counts } = setUp(true);
  const opening = opener.prepare({});
  opener.close();
  await opening;
  t.is(counts.connections, 0);
});

test('a call that is aborted while it waits for the stream is not sent over HTTP', async (t) => {
  const { opener } = setUp(true);
  const abort = new AbortController();
  const sending = opener.send({ ...ATTEMPT, signal: abort.signal }, async () => t.fail());
  abort.abort();
  await t.throwsAsync(sending, { code: 'aborted' });
});
