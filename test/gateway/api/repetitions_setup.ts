/** What repetitions.test.ts shares with its long cases. */
import { setTimeout as sleep } from 'node:timers/promises';
import { LATE_ATTEMPT } from '../../../src/ts/protocol/queues/change_stamp.js';
import type { Reply } from '../auth/fixture.js';
import { HOUR_MS } from '../fixture.js';

/** The header of a client's retry, or else that of the first attempt and its copies. */
export function stampOf(id: string, first_ms: number, is_retry: boolean): Record<string, string> {
  const sent_ms = is_retry ? Date.now() : first_ms;
  const age_ms = is_retry ? Math.max(1, sent_ms - first_ms) : 0;
  return { 'phxqueue-change': `id=${id}, sent=${sent_ms}, timeout=${HOUR_MS}, age=${age_ms}` };
}

/** Repeats a request while a master is missing, as a client would. */
export async function whenAvailable(request: () => Promise<Reply>): Promise<Reply> {
  for (let left = 100; ; left -= 1) {
    const reply = await request();
    if (reply.status !== 503 || reply.body.detail === LATE_ATTEMPT || left === 0) return reply;
    await sleep(200);
  }
}

/** The error code of a reply or of its first result. */
export function refusalOf({ status, body }: Reply): string | undefined {
  return status >= 400 ? body.code : body.results?.[0]?.error?.code;
}
