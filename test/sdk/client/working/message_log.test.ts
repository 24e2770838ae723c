/** The lines that a handler logs. */
import test from 'ava';
import { SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import type { Message } from '../../../../src/ts/index.js';
import { like } from '../../../support/like.js';
import { nodeInProcess } from '../../../support/node.js';
import { all, newName, open, range, SETTINGS } from '../fixture.js';

const url = await nodeInProcess();

test('lines reach the logger, and each failed attempt keeps its own behind its error', async (t) => {
  const lines: object[] = [];
  const logger = { ...SILENT_LOGGER, info: (fields: object) => void lines.push(fields) };
  const client = await open(t, url, { logger: logger as never });
  const jobs = await client.createQueue(newName(), { ...SETTINGS, maxAttempts: 2 });
  jobs.work((message) => {
    message.log(`called the bank in attempt ${message.attempt}`);
    throw new Error('declined');
  });
  const { id } = await jobs.send(null);
  await t.throwsAsync(jobs.result(id, { timeoutMs: 0 }), { message: /has failed: .*declined$/ });
  like(t, lines.at(-1), { queue: jobs.name, id, attempt: 2, text: 'called the bank in attempt 2' });
  const { errors = [] } = (await jobs.get(id)).groups[0] ?? {};
  t.deepEqual(
    errors.map(({ reason }) => reason.split('\n\nLog:\n')[1]),
    ['called the bank in attempt 1', 'called the bank in attempt 2'],
  );
  t.deepEqual(await all(jobs.deadLetters({ reason: 'bank' })), []);
});

test('a long error and a long log both keep a part, and the log keeps its last whole lines', async (t) => {
  const jobs = await (await open(t, url)).createQueue(newName(), SETTINGS);
  const { id } = await jobs.send(null);
  const [message] = (await jobs.receive()) as [Message];
  message.log('😀'.repeat(5_000));
  for (const number of range(1_000)) message.log(`Zoë ${number}`);
  await message.nack({ reason: 'ü'.repeat(9_000), dead: true });
  const reason = (await jobs.get(id)).groups[0]?.errors?.[0]?.reason ?? '';
  t.regex(reason, /^ü{2000,}\n\nStack trace:\n\n\nLog:\n(Zoë \d{3}\n){300,}Zoë 999$/);
  t.true(Buffer.byteLength(reason) <= 8_192);
});

test('a nack without a reason keeps the usual one before its log', async (t) => {
  const jobs = await (await open(t, url)).createQueue(newName(), SETTINGS);
  await jobs.send(null);
  const [message] = (await jobs.receive()) as [Message];
  message.log('line');
  await message.nack({ dead: true });
  like(t, await all(jobs.deadLetters()), [{ reason: 'the worker rejected the message' }]);
});
