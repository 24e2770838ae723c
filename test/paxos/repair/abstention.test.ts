/** Tests the repair of an entry that only the damaged replica knows to be chosen, on whole Paxos nodes. */
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import { batchValue } from '../../../src/ts/paxos/core/value.js';
import { recordOf } from '../../../src/ts/paxos/storage/records.js';
import { until } from '../../support/waiting.js';
import { append, open } from '../../wal/fixture.js';
import { all, type Cluster, cluster, votes } from '../node_cluster.js';

const TEXTS = ['first command', 'damaged command', 'third command'];
const BALLOT = ballotFrom(2 ** 40 + 1);

/**
 * Leaves a stopped cluster as if replica 1 had led at `BALLOT` and had got `TEXTS` chosen, but all replicas had crashed
 * before it announced that. Replica 3 has accepted nothing.
 */
async function chooseUnannounced(t: ExecutionContext, three: Cluster): Promise<void> {
  await three.start(...all);
  for (const replica of all) await votes(three, replica);
  await three.stop(...all);
  for (const replica of [1, 2]) {
    const log = await open(t, 'portable', three.folderOf(replica), { identity: logIdentity(three.identity(replica)) });
    // Only replica 1 has the last entry, whose record holds the commit index.
    const entries = (replica === 1 ? [...TEXTS, 'not chosen'] : TEXTS).map((text, index) => {
      const value = batchValue(BALLOT, [[Buffer.from(text)]]);
      const chosen_through = index === TEXTS.length ? index : 0;
      return recordOf(0, { type: 'entry', instance: index + 1, ballot: BALLOT, chosen_through, value });
    });
    await append(log, recordOf(0, { type: 'promise', ballot: BALLOT }), ...entries);
    await log.close();
  }
}

function erase(folder: string, text: string): void {
  for (const name of readdirSync(folder).filter((each) => !each.startsWith('lock'))) {
    const offset = readFileSync(join(folder, name)).indexOf(text);
    if (offset < 0) continue;
    const file = openSync(join(folder, name), 'r+');
    writeSync(file, Buffer.alloc(text.length), 0, text.length, offset);
    closeSync(file);
  }
}

test('a replica that alone knows a damaged entry to be chosen lets its peers choose it again', async (t) => {
  const three = await cluster(t);
  three.groups = 1;
  await chooseUnannounced(t, three);
  three.repairs = true;
  await three.start(1);
  t.deepEqual(three.at(1).recorder.applied, TEXTS);
  erase(three.folderOf(1), 'damaged command');
  await t.throwsAsync(three.at(1).log.read(0, 2), { code: 'LOG_CORRUPT' });

  // Replica 2 cannot lead without the damaged entry, so replica 1 leads. It needs its own vote until replica 3 starts.
  await three.start(2);
  await three.propose('while damaged');
  await three.start(3);

  await until('the entry is repaired', () => three.warnings.some((line) => line.includes("with a peer's copy")));
  t.true(Buffer.from(await three.at(1).node.value(0, 2)).includes('damaged command'));
  const expected = [...TEXTS, 'not chosen', 'while damaged'];
  for (const replica of all) {
    const { recorder } = three.at(replica);
    await until('the replica has caught up', () => recorder.applied.length >= expected.length);
    t.deepEqual(recorder.applied, expected);
  }

  // This proposal needs the vote of replica 1 again.
  await three.stop(3);
  await three.propose('afterwards');
});
