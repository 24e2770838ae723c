// Suspects that share their process, where the conformance suite cannot arrange the server's answers.
import { setTimeout as sleep } from 'node:timers/promises';
import test from 'ava';
import { Isolation } from '../../../../src/ts/sdk/session/isolation.js';
import { until } from '../../../support/waiting.js';
import { gate, range } from '../fixture.js';
import { scripted } from '../scripted_worker.js';

const SUSPECT = { id: 'suspect', isolate: true, may_share: true };

test('a message that must run alone goes back while a suspect runs, and long polls resume afterwards', async (t) => {
  const [server, finish] = [await scripted(t), gate()];
  server.offer('q', SUSPECT);
  server.offer('q', { id: 'alone', isolate: true });
  server.client.queue('q').work(({ id }) => (id === 'suspect' ? finish.opened : t.fail()), { concurrency: 2 });
  await server.sees('release alone');
  finish.open();
  await until('the worker waits again', () => server.seen.filter(({ body }) => body?.wait_ms > 0).length === 2);
  t.deepEqual(server.actions, ['release alone', 'ack suspect']);
});

test('a suspect waits until the ack of a last attempt is confirmed, and close releases it', async (t) => {
  const confirmed = gate<undefined>();
  const server = await scripted(t, (_, id) => (id === 'last' ? confirmed.opened : undefined));
  server.offer('other', { id: 'last', last_attempt: true });
  server.client.queue('other').work(() => undefined);
  await server.sees('ack last');
  server.offer('q', SUSPECT);
  const worker = server.client.queue('q').work(() => t.fail());
  await until('the other worker receives again', () => server.seen.some(({ body }) => body?.suspects_held === 1));
  await worker.close();
  confirmed.open(undefined);
  t.deepEqual(server.actions, ['ack last', 'release suspect']);
});

test('suspects that take turns keep last attempts away beyond the time limit, but one that hangs does not', async (t) => {
  const isolation = new Isolation();
  // The limit is a third of this timeout. All turns together exceed it, and one stays far below it.
  isolation.workers.add({ load: 0, is_at_risk: false, timeout_ms: 3_000, stopReceiving: () => undefined });
  const ends = range(20).map(() => gate());
  for (const end of [...ends, gate()]) void isolation.runShared(1, new AbortController().signal, () => end.opened);
  for (const [ended, end] of ends.entries()) {
    await sleep(60);
    t.is(isolation.suspects_held, ends.length + 1 - ended);
    end.open();
  }
  await isolation.changes.until(() => !isolation.is_sharing);
  t.is(isolation.suspects_held, 0);
});
