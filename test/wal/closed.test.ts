// A closed log must not leak memory. The test holds weak references and forces garbage collections.
import { join } from 'node:path';
import test from 'ava';
import type { LogEngine } from '../../src/ts/wal/engine.js';
import { openLog } from '../../src/ts/wal/open.js';
import { countSurvivors } from '../support/collector.js';
import { IS_SOAK } from '../support/tiers.js';
import { append, engines, entry, folderInMemory, identity } from './fixture.js';

const LOGS = IS_SOAK ? 20 : 6;

for (const engine of engines) {
  test(`${engine}: closed logs are garbage-collected`, async (t) => {
    const folder = join(folderInMemory(t), 'log');
    const closed: WeakRef<LogEngine>[] = [];
    const openAndClose = async (instance: number): Promise<void> => {
      const log = await openLog({ engine, folder, identity });
      await append(log, entry(1, instance, Buffer.alloc(100)));
      await log.close();
      closed.push(new WeakRef(log));
    };
    for (let instance = 1; instance <= LOGS; instance += 1) await openAndClose(instance);
    const left = await countSurvivors(closed, 1);
    t.true(left <= 1, `${left} of ${LOGS} were not collected`);
  });
}
