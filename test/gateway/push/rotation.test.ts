/** Which secrets sign after several rotations. Nothing here connects to a URL. */
import { createHmac } from 'node:crypto';
import test from 'ava';
import { signingKeyOf } from '../../../src/ts/common/queue_api/push_credentials.js';
import { PROCESS_ENVIRONMENT } from '../../../src/ts/common/time/environment.js';
import { hiddenTextsOf } from '../../../src/ts/gateway/push/webhook_reply.js';
import { WebhookHeaders } from '../../../src/ts/gateway/push/webhook_request.js';
import { complete } from '../../../src/ts/protocol/complete.js';
import type { PushSettings } from '../../../src/ts/protocol/messages.js';
import { ROTATION_MS as DAY_MS } from '../../../src/ts/protocol/queues/push.js';
import { setPush } from '../../../src/ts/store/features/push/master/settings_change.js';

const secretOf = (letter: string): string => `whsec_${letter.repeat(32)}`;

/** Sets the secret of each letter, at the times 0, 1, 2 and so on. `periods` has the `rotation_ms` by time. */
function settingsAfter(letters: string, periods: Record<number, number> = {}): PushSettings {
  let queue = complete('QueueEntry', { groups: [{ name: 'g', group_id: 1 }] });
  for (const [at, letter] of [...letters].entries()) {
    const credentials = { secret: secretOf(letter) };
    const push = { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1, credentials };
    const request = complete('SetPushRequest', { group: 'g', push, rotation_ms: periods[at] ?? -1 });
    queue = setPush(queue, request, 0, { ...PROCESS_ENVIRONMENT, wall_ms: () => at });
  }
  return queue.groups[0]?.push ?? complete('PushSettings', {});
}

/** The sorted letters of the secrets that sign a request. */
function signersOf(settings: PushSettings, now_ms: number): string {
  const message = { id: 'm', key: '', body: Buffer.alloc(0), attempt: 1, first_received_at_ms: 0 };
  const headers = new WebhookHeaders({ queue: 'q', group: 'g', group_id: 1 }, settings).of(message, now_ms);
  const [, id, , timestamp, , signatures = ''] = headers;
  const sign = (letter: string): string =>
    createHmac('sha256', signingKeyOf(secretOf(letter)))
      .update(`${id}.${timestamp}.`)
      .digest('base64');
  const signers = signatures.split(' ').map((text) => [...'ABCDEFGH'].find((letter) => text === `v1,${sign(letter)}`));
  return signers.sort().join('');
}

test('each replaced secret signs until its own period ends', (t) => {
  const settings = settingsAfter('ABC');
  t.is(signersOf(settings, DAY_MS), 'ABC');
  t.is(signersOf(settings, DAY_MS + 1), 'BC');
  t.is(signersOf(settings, DAY_MS + 2), 'C');
});

test('the default period does not shorten a longer rotation', (t) => {
  const settings = settingsAfter('ABC', { 1: 7 * DAY_MS });
  t.is(signersOf(settings, 2 * DAY_MS), 'AC');
  t.is(settings.rotation_ends_ms, 7 * DAY_MS + 1);
});

test('a given period limits all replaced secrets, with or without a new secret', (t) => {
  for (const letter of 'CD') {
    t.is(signersOf(settingsAfter(`ABC${letter}`, { 3: 0 }), 3), letter);
    t.is(signersOf(settingsAfter(`ABC${letter}`, { 3: 10 }), 13), letter);
  }
});

test('a secret that returns signs once', (t) => {
  t.is(signersOf(settingsAfter('ABABA'), 10), 'AB');
});

test('many rotations keep the oldest secret and the newest ones', (t) => {
  t.is(signersOf(settingsAfter('ABCDEFGH'), 10), 'AEFGH');
});

test("every secret is hidden in a receiver's reply", (t) => {
  t.deepEqual(
    hiddenTextsOf(settingsAfter('ABC')).sort(),
    [...'ABC'].map((letter) => letter.repeat(32)),
  );
});
