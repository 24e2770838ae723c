/**
 * Runs one Paxos group of the lock service on a real log. A restarted replica must not need the log entries that its
 * checkpoint covers.
 */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { freePorts } from '../../harness/free_ports.js';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { CommandKind, encodeCommand } from '../../src/ts/lock/command.js';
import { LockStateMachine } from '../../src/ts/lock/state_machine.js';
import { logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import { DEFAULT_CORE_OPTIONS } from '../../src/ts/paxos/core/types.js';
import { PaxosNode } from '../../src/ts/paxos/node.js';
import { openLog } from '../../src/ts/wal/open.js';
import { HOST } from '../paxos/transport/sockets.js';
import { until } from '../support/waiting.js';

const KEYS = 30;
const LEASE_MS = 600_000;

test('a restarted replica restores its keys, versions and time from a checkpoint', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-lock-checkpoint-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const identity = { cluster: 'test/lock/1', replica: 1, groups: 1 };
  const [paxos_port = 0] = await freePorts(1);
  const failures: Error[] = [];
  let self = 0;
  const start = async () => {
    self += 1;
    const log = await openLog({ engine: 'portable', folder, identity: logIdentity(identity) });
    const machine = new LockStateMachine(1, () => performance.now(), self);
    const node = await PaxosNode.start({
      identity,
      log,
      stateMachine: machine,
      listen_host: HOST,
      core: DEFAULT_CORE_OPTIONS,
      replicas: [{ id: 1, host: HOST, paxos_port }],
      checkpoints: { instances_min: 1, bytes_min: 1, retained_instances_max: 0, retained_bytes_max: 0 },
      propose_timeout_ms: 20_000,
      logger: SILENT_LOGGER,
      onFailure: (error) => failures.push(error),
    });
    await until('the replica is master', () => node.mastership(0).role === 'master');
    return { log, machine, node };
  };
  const acquire = async ({ machine, node }: Awaited<ReturnType<typeof start>>, key: string): Promise<unknown> => {
    const { self: stamped_by } = machine.clock(0);
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    const put = { key, value: Buffer.from('me'), expected: 0, exact: true, lease_ms: LEASE_MS };
    const stamp = { time_ms: machine.clock(0).now_ms(), stamped_by };
    return (await node.propose(0, encodeCommand({ kind: CommandKind.acquire, ...put, ...stamp }))).result;
  };

  const before = await start();
  for (let i = 0; i < KEYS; i += 1) t.deepEqual(await acquire(before, `k${i}`), { code: 0, version: i + 1 });
  t.is(await before.node.checkpoint(), 1);
  t.true((before.log.bounds(0)?.first ?? Number.POSITIVE_INFINITY) > KEYS, 'the entries are gone');
  await acquire(before, 'after the checkpoint');
  const records = [...before.machine.table(0).records()];
  const { time_ms } = before.machine.table(0);
  await before.node.close();
  await before.log.close();

  const after = await start();
  t.deepEqual([...after.machine.table(0).records()], records);
  t.true(after.machine.clock(0).now_ms() >= time_ms);
  t.true(after.machine.clock(0).now_ms() < time_ms + LEASE_MS, 'the lease has not expired');
  t.deepEqual(await acquire(after, 'new'), { code: 0, version: KEYS + 2 });
  await after.node.close();
  await after.log.close();
  t.deepEqual(failures, []);
});
