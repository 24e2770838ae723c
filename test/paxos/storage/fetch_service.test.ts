/** How a replica serves chosen entries to a peer that is catching up. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import type { CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import { FetchService } from '../../../src/ts/paxos/storage/fetch_service.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { fakeLog } from './fake_log.js';

/** Serves fetches from instance 5 to 9, all at once. Resolves to what the service has done. */
async function serve(fetches: number, readRange: LogEngine['readRange'], first_retained = 1) {
  const events: string[] = [];
  const service = new FetchService({
    log: { ...fakeLog().log, readRange },
    checkpoints: { record: () => ({ first_retained }) } as unknown as CheckpointStore,
    learn_bytes_max: 1_000,
    logger: lineLogger(() => undefined),
    send: (_to, _group, { type }) => events.push(type),
    onTruncated: () => events.push('truncated'),
    onDamaged: () => events.push('damaged'),
  });
  for (let left = fetches; left > 0; left -= 1) service.serve(0, { type: 'serve_fetch', to: 2, from: 5, through: 9 });
  await nextTurn();
  return events;
}

test('reports a fetch below the retained log, and sends no entries', async (t) => {
  t.deepEqual(await serve(1, async () => [], 6), ['truncated']);
});

test('drops a fetch while it reads for the same peer', async (t) => {
  t.deepEqual(await serve(2, async () => []), ['learn']);
});

test('does not read again after an error that is no damage', async (t) => {
  let reads = 0;
  const readRange = () => {
    reads += 1;
    return Promise.reject(new PhxError('CLOSED', 'the log is closed'));
  };
  await serve(1, readRange);
  t.is(reads, 1);
});
