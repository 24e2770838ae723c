import test from 'ava';
import { FrameKind } from '../../src/ts/common/stream/stream_frames.js';
import { type PendingSend, type SendTarget, sendRequest } from '../../src/ts/sdk/sending/send_request.js';
import { like } from '../support/like.js';

test('a message that fails for now is not sent again after its time limit', async (t) => {
  const replies = [{ error: { code: 'unavailable', status: 503, retryable: true } }, { id: 'late' }];
  const target = {
    transport: { call: async () => ({ results: [replies.shift()] }) },
    call: { kind: FrameKind.SEND, queue: 'any' },
    until_ms: performance.now(),
    onRetry: () => undefined,
  };
  const send = { json: {}, state: 'sending', resolve: () => t.fail() } as unknown as PendingSend;
  await sendRequest(target as unknown as SendTarget, [send], 1);
  like(t, send.error, { code: 'unavailable' });
});
