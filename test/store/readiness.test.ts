import test from 'ava';
import { RecordKind } from '../../src/ts/wal/engine.js';
import { openFastLog } from '../support/fast_log.js';
import { Caller } from './caller.js';
import { SlowLog } from './slow_log.js';
import { StoreCluster } from './store_fixture.js';

test('a returning replica is not ready until it has stored what it missed', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3 });
  const caller = new Caller(t, cluster);
  await cluster.store(2).halt();
  for (const text of ['a', 'b', 'c']) await caller.add(0, [text]);
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  t.teardown(() => release());
  const store = await cluster.startOne(2, {
    openLog: async (options) => {
      const log = new SlowLog(await openFastLog(options));
      log.wait = (records) => (records.some(({ kind }) => kind === RecordKind.entry) ? released : Promise.resolve());
      return log;
    },
  });
  let { reason } = store.ready();
  await cluster.until('the replica follows a master', () => {
    ({ reason } = store.ready());
    return /^(catching up|$)/.test(reason);
  });
  t.regex(reason, /^catching up in 1 of 1 Paxos groups; log entries left: [1-9]/);
  t.true(store.health().ok);
  release();
  await cluster.until('the replica is ready', () => store.ready().ok);
});
