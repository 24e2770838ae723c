/** What repair.test.ts shares with its long cases. */
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { RecordKind } from '../../src/ts/wal/engine.js';
import type { ScannedRecord } from '../../src/ts/wal/format/segment_scan.js';
import type { EngineName } from '../wal/fixture.js';
import { findRecord } from './bit_rot.js';
import { Caller } from './caller.js';
import { StoreCluster } from './store_fixture.js';

/** The mask that flips one bit of a byte. */
export const ONE_BIT = 0x10;
/** The text of an item that makes a large entry. */
export const LARGE_ITEM = 'large '.repeat(2_000);

/** Selects records of a log. */
export type RecordFilter = (record: ScannedRecord) => boolean;

/** Selects the entries of Paxos group 0. */
export const isEntry: RecordFilter = ({ kind, group }) => kind === RecordKind.entry && group === 0;
/** Selects the entries that are longer than `LARGE_ITEM`. */
export const isLarge: RecordFilter = (record) => isEntry(record) && record.body_bytes > LARGE_ITEM.length;

/** Returns the file and the body offset of the newest record that matches. */
export function find(
  cluster: StoreCluster,
  replica: number,
  matches: RecordFilter,
): Promise<{ path: string; at: number }> {
  const identity = { cluster: 'test/store/1', replica: replica + 1, groups: 1 };
  return findRecord(join(cluster.dataFolder(replica), 'log'), identity, matches);
}

/** Starts a store on the given log engine. */
export async function start(t: ExecutionContext, engine: EngineName, replicas = 3, topic = {}): Promise<StoreCluster> {
  const cluster = await StoreCluster.prepare(t, { replicas, topic });
  for (let replica = 0; replica < replicas; replica++) {
    const path = cluster.confPath(replica);
    await writeFile(path, (await readFile(path, 'utf8')).replace('Engine = portable', `Engine = ${engine}`));
  }
  await cluster.startAll();
  return cluster;
}

/** Reads a replica's metric. */
export async function metric(cluster: StoreCluster, replica: number, name: string): Promise<number> {
  const page = await (await fetch(`http://127.0.0.1:${cluster.store(replica).admin_port}/metrics`)).text();
  return Number(
    page
      .split('\n')
      .find((line) => line.startsWith(`${name} `))
      ?.slice(name.length),
  );
}

/** Asserts that the store serves exactly these items, and that no replica has quarantined its log. */
export async function assertServes(
  t: ExecutionContext,
  cluster: StoreCluster,
  texts: readonly string[],
): Promise<void> {
  const { items } = await new Caller(t, cluster).getAll(0);
  t.deepEqual(
    items.map(([, text]) => text),
    texts,
  );
  for (const replica of cluster.addresses.keys()) {
    t.deepEqual(
      (await readdir(cluster.dataFolder(replica))).filter((name) => name.startsWith('log.')),
      [],
    );
  }
  t.deepEqual(cluster.fatal, []);
}
