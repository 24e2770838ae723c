/**
 * Replicas that join or rejoin, over real sockets and files. The tests are serial because they wait for many fsyncs.
 */
import { once } from 'node:events';
import { cpSync, renameSync, rmSync } from 'node:fs';
import { Socket } from 'node:net';
import test from 'ava';
import { logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';
import { readNodeRecords } from '../../../src/ts/paxos/bootstrap/node_records.js';
import { NO_BALLOT, nextBallot } from '../../../src/ts/paxos/core/ballot.js';
import { recordOf } from '../../../src/ts/paxos/storage/records.js';
import { encodeHello } from '../../../src/ts/paxos/transport/handshake.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { openLog } from '../../../src/ts/wal/open.js';
import { fullTest } from '../../support/tiers.js';
import { SHORT_POLL_MS, until } from '../../support/waiting.js';
import { all, type Cluster, cluster, votes } from '../node_cluster.js';
import { HOST } from '../transport/sockets.js';

/**
 * Creates a data folder that has no node records (the stored bootstrap state), as older servers left it, and that holds
 * one promise.
 */
async function createLegacyFolder(three: Cluster, replica: number): Promise<void> {
  const identity = logIdentity(three.identity(replica));
  const log = await openLog({ engine: 'portable', folder: three.folderOf(replica), identity });
  const record = recordOf(0, { type: 'promise', ballot: nextBallot(NO_BALLOT, replica) });
  await new Promise<void>((resolve, reject) => {
    log.append([record], (error) => (error === null ? resolve() : reject(error)));
  });
  await log.close();
}

test.serial('folders that predate node records keep voting, and a new replica joins them', async (t) => {
  const three = await cluster(t);
  await createLegacyFolder(three, 1);
  await createLegacyFolder(three, 2);
  await three.start(1, 2);
  await three.propose('as before');
  t.is(three.infos.filter((line) => /predates node records/.test(line)).length, 2);
  await three.start(3);
  await votes(three, 3);
  t.regex(three.warnings.join('\n'), /its data folder was empty, but the cluster already exists/);
  await three.stop(1);
  await three.propose('with the new one');
  await three.start(1);
  await three.stop(...all);
  // The line is logged only once, because the folders have node records from then on.
  three.infos.length = 0;
  await three.start(1, 2);
  await three.propose('and again');
  t.deepEqual(
    three.infos.filter((line) => line.includes('predates node records')),
    [],
  );
});

test.serial('a replica with a stale folder stops voting when a peer that knows its newer state returns', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  await three.propose('one');
  await three.stop(3);
  const copy = `${three.folderOf(3)}.copy`;
  cpSync(three.folderOf(3), copy, { recursive: true });
  // Only replica 2 sees the second start of replica 3.
  await three.stop(1);
  await three.start(3);
  await until('replica 3 is ready', () => three.at(3).node.not_ready_reason === '');
  await three.stop(2, 3);
  rmSync(three.folderOf(3), { recursive: true });
  cpSync(copy, three.folderOf(3), { recursive: true });
  await three.start(1, 3);
  await until('replica 3 is ready', () => three.at(3).node.not_ready_reason === '');
  await three.start(2);
  const { node } = three.at(3);
  await until('the replica stops voting', () => three.warnings.includes('this replica has stopped voting'));
  await until('replica 3 has rejoined', () => three.infos.includes('this replica has joined all Paxos groups'));
  t.regex(three.warnings.join('\n'), /its data folder is stale/);
  await votes(three, 3);
  await three.stop(1);
  await three.propose('two');
  await until('replica 3 has caught up', () => node.appliedThrough(0) >= three.at(2).node.appliedThrough(0));
  t.deepEqual(three.at(3).recorder.applied, ['one', 'two']);
});

test.serial('each replica in turn can lose its disk, rejoin and vote', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  const texts: string[] = [];
  const add = async (text: string): Promise<void> => {
    texts.push(text);
    await three.propose(text);
  };
  await add('first');
  for (const lost of [3, 1, 2]) {
    await three.stop(lost);
    rmSync(three.folderOf(lost), { recursive: true });
    await add(`without ${lost}`);
    await three.start(lost);
    await votes(three, lost);
    await until('all values are applied', () => three.at(lost).recorder.applied.length === texts.length);
    t.deepEqual(three.at(lost).recorder.applied, texts);
    t.regex(three.infos.join('\n'), new RegExp(`replace member ${lost} with member \\d+ \\(replica ${lost},`));
  }
  await three.stop(...all);
  await three.start(...all);
  await add('last');
  for (const replica of all) {
    const { recorder } = three.at(replica);
    await until('all values are applied', () => recorder.applied.length === texts.length);
    t.deepEqual(recorder.applied, texts);
  }
});

/** Starts ten groups, and waits until some have replaced replica 3. Returns the path of the replaced data folder. */
async function joiningAt3(three: Cluster): Promise<string> {
  three.groups = 10;
  await three.start(...all);
  await three.propose('one');
  await three.stop(3);
  const predecessor = `${three.folderOf(3)}.predecessor`;
  renameSync(three.folderOf(3), predecessor);
  await three.start(3);
  await until(
    'some groups have admitted replica 3',
    () => /[1-9]\d* of 10 Paxos groups have admitted it/.test(three.at(3).node.not_ready_reason),
    SHORT_POLL_MS,
  );
  return predecessor;
}

fullTest('a replica resumes joining after a restart, and its restored old folder is found stale', async (t) => {
  const three = await cluster(t);
  const predecessor = await joiningAt3(three);
  t.is(three.at(3).node.votes, false);
  await three.stop(3);
  await three.propose('two');
  await three.start(3);
  await votes(three, 3);
  await three.propose('three');
  await three.stop(3);
  rmSync(three.folderOf(3), { recursive: true });
  renameSync(predecessor, three.folderOf(3));
  await three.start(3);
  await votes(three, 3);
  t.regex(three.warnings.join('\n'), /another incarnation has replaced it/);
  await three.stop(2);
  await three.propose('four');
  await until('all values are applied', () => three.at(3).recorder.applied.length === 4);
  t.deepEqual(three.at(3).recorder.applied, ['one', 'two', 'three', 'four']);
});

fullTest('a folder that some groups have replaced gives up its vote in all groups', async (t) => {
  const three = await cluster(t);
  const predecessor = await joiningAt3(three);
  await three.stop(3);
  rmSync(three.folderOf(3), { recursive: true });
  renameSync(predecessor, three.folderOf(3));
  three.infos.length = 0;
  await three.start(3);
  const joined = 'this replica has joined all Paxos groups';
  await until('replica 3 has rejoined', () => three.infos.includes(joined));
  await votes(three, 3);
  t.regex(three.warnings.join('\n'), /it was replaced or removed/);
});

/** Sends replica `to` a hello from a later start of `replica`, so that the running `replica` appears stale. */
async function startCopyOf(three: Cluster, replica: number, to: number): Promise<void> {
  const { own } = readNodeRecords(three.at(replica).log);
  if (own === null) throw new Error(`replica ${replica} has no node records`);
  const { cluster, groups } = three.identity(replica);
  const { incarnation, boot_count, agreed_members, initial_members, member_id } = own;
  const report = {
    incarnation,
    boot_count: boot_count + 1,
    boot_id: incarnation,
    durable_progress: 1_000,
    agreed_members,
    initial_members,
    member_id,
  };
  const port = three.replicas.find(({ id }) => id === to)?.paxos_port ?? 0;
  const socket = new Socket().connect(port, HOST);
  socket.write(encodeHello({ cluster, from: replica, to, groups, replicas: three.replicas.length, report }));
  await once(socket, 'data');
  socket.destroy();
}

fullTest('a write in flight when a replica loses its vote still counts after it rejoins', async (t) => {
  const three = await cluster(t);
  let held: (() => void)[] | null = null;
  let slow = 0;
  three.logOf = (replica, log) => {
    const append: LogEngine['append'] = (records, done) => {
      log.append(records, (error) => {
        if (replica === slow && held !== null) held.push(() => done(error));
        else done(error);
      });
    };
    return new Proxy(log, {
      get: (target, name) => {
        if (name === 'append') return append;
        const found: unknown = Reflect.get(target, name, target);
        return typeof found === 'function' ? found.bind(target) : found;
      },
    });
  };
  await three.start(...all);
  await three.propose('one');
  const master = await three.master();
  slow = (master % 3) + 1;
  await until('the first value is applied', () => three.at(slow).recorder.applied.length === 1);
  held = [];
  await three.propose('two');
  await until('a write is held back', () => held !== null && held.length > 0);
  await startCopyOf(three, slow, master);
  await until('the replica stops voting', () => three.warnings.includes('this replica has stopped voting'));
  await three.propose('three');
  const durable: readonly (() => void)[] = held;
  held = null;
  for (const done of durable) done();
  await votes(three, slow);
  await until('all values are applied', () => three.at(slow).recorder.applied.length === 3);
  t.deepEqual(three.at(slow).recorder.applied, ['one', 'two', 'three']);
});
