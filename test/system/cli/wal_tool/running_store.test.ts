// `wal_tool` must read a log that is in use, note that it is in use, and never mistake concurrent changes for damage.
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { WalFolder } from '../../../../src/ts/replica/wal/wal_folder.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import type { LogFile } from '../../../../src/ts/wal/files.js';
import { isLockName } from '../../../../src/ts/wal/folder_lock.js';
import { openToRead } from '../../../../src/ts/wal/node_files.js';
import { startWalTool } from '../../../cli/wal_tool/fixture.js';
import { addBody, testItem } from '../../../store/requests.js';
import { StoreCluster } from '../../../store/store_fixture.js';
import { like } from '../../../support/like.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { append, entry, folderInMemory, open, state, temporaryFolder } from '../../../wal/fixture.js';

const ROUNDS = IS_SOAK ? 20 : 1;
/**
 * The writer truncates all but this many entries. Writing that many takes longer than one run of the tool, so some
 * entries outlive each run.
 */
const RETAINED_ENTRIES = 2000;
const IN_USE_NOTE = /a running process has the log open \(lock-[0-9a-f]{16}\)/;

test('reports no damage while a writer fills, deletes and recycles segments', async (t) => {
  const folder = join(temporaryFolder(t), 'log');
  const log = await open(t, 'portable', folder, { segment_bytes: 32 * 1024 });
  let instance = 0;
  let stopped = false;
  const write = async (): Promise<void> => {
    while (!stopped && t.passed) {
      instance++;
      await append(
        log,
        entry(1, instance, Buffer.alloc((instance * 131) % 6000, instance)),
        state(1, 0, String(instance)),
      );
      if (instance % 50 === 0) log.truncate(1, instance - RETAINED_ENTRIES);
    }
  };
  const writers = [write(), write(), write()];
  for (let round = 0; round < ROUNDS; round++) {
    const before = instance;
    const verified = await startWalTool('verify', folder);
    t.deepEqual([verified.status, verified.stderr], [0, ''], verified.stdout);
    t.regex(verified.stdout, IN_USE_NOTE);
    const inspected = JSON.parse((await startWalTool('inspect', folder, '--json')).stdout);
    t.regex(inspected.holder, /^lock-/);
    t.is(inspected.problems, 0, JSON.stringify(inspected));
    const dumped = await startWalTool('dump', folder, '--bodies', 'base64');
    t.regex(dumped.stderr, IN_USE_NOTE);
    t.is(dumped.status, 0);
    const records = dumped.lines.map((line) => JSON.parse(line));
    t.true(records.some(({ kind }) => kind === 'entry'));
    t.deepEqual(
      records.filter(({ status }) => status === 'damaged'),
      [],
    );
    t.true(instance > before, 'the writer made progress');
  }
  stopped = true;
  await Promise.all(writers);
  t.is(readdirSync(folder).filter(isLockName).length, 1, 'the lock is untouched');
  await append(log, entry(2, 1, 'one more'));
  await log.close();
  t.is((await startWalTool('verify', folder)).status, 0);
});

test('a fault in the newest segment counts as damage only if a second read finds it again', async (t) => {
  const path = join(folderInMemory(t), 'log');
  const log = await open(t, 'portable', path);
  for (let instance = 1; instance <= 4; instance++) await append(log, entry(1, instance, 'x'.repeat(100)));
  const record_bytes = 40 + 104;
  const [second, third] = [4096 + record_bytes, 4096 + 2 * record_bytes];
  let reads = 0;
  // The first read sees the second record unwritten, as if it raced with the append. Every read sees the third damaged.
  const openFile = async (name: string): Promise<LogFile> => {
    const file = await openToRead(name);
    const read = async (target: Uint8Array, position: number): Promise<number> => {
      const filled = await file.read(target, position);
      if (!name.endsWith('.seg') || target.length <= 4096) return filled;
      reads++;
      target.fill(0x51, third, third + 50);
      if (reads === 1) target.fill(0, second, second + 50);
      return filled;
    };
    return {
      size: () => file.size(),
      read,
      write: (buffers, position) => file.write(buffers, position),
      sync: () => file.sync(),
      close: () => file.close(),
    };
  };
  const folder = await WalFolder.open(path, { openFile });
  const instances: number[] = [];
  const found = await folder.scan(1, ({ instance }) => instances.push(instance));
  t.is(reads, 3, 'it reads until two consecutive reads agree');
  t.deepEqual(
    found?.scan.corrupt.map(({ offset }) => offset),
    [third],
  );
  t.deepEqual(instances, [1, 2, 4]);
  await log.close();
});

test('decodes the items in the data folder of a running store', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const client = new RpcClient();
  t.teardown(() => client.close());
  const [address] = cluster.addresses;
  t.truthy(address);
  if (address === undefined) return;
  const items = ['paid', 'due'].map((text) => testItem(text));
  const { result } = await client.call(address, 'store', 'Add', addBody(3, items));
  t.is(result, 0);
  const folder = cluster.dataFolder(0);
  const verified = await startWalTool('verify', folder);
  t.is(verified.status, 0, verified.stdout);
  t.regex(verified.stdout, IN_USE_NOTE);
  const { lines } = await startWalTool('dump', folder, '--kind', 'entry', '--decode');
  const commands = lines.flatMap((line) => JSON.parse(line).decoded.value.commands);
  const adds = commands.filter(({ type }) => type === 'add');
  t.is(adds.length, 1);
  like(t, adds[0], { topic_id: 1000, store_id: 1, queue_id: 3 });
  t.deepEqual(
    adds[0].items.map(({ uin, handle_id }: { uin: string; handle_id: number }) => [uin, handle_id]),
    [
      ['7', 2],
      ['7', 2],
    ],
  );
  t.deepEqual(cluster.fatal, []);
});
