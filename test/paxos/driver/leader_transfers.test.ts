import test from 'ava';
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { type GroupView, LeaderTransfers } from '../../../src/ts/paxos/driver/leader_transfers.js';
import { scriptWithLeader } from '../core/trace.js';

/** A group that this replica leads and whose transfers never complete. */
const STUCK_GROUP: GroupView = {
  self: 1,
  role: 'leader',
  leader: 1,
  highest_ballot: NO_BALLOT,
  configurations: [],
  applied_through: 0,
  lease_ms: 300,
  is_transferring: false,
  isResponsive: () => true,
  appliedAt: () => 0,
};

test('transferAll gives up after three attempts if no transfer completes', async (t) => {
  const due: (() => void)[] = [];
  let requests = 0;
  const leader_transfers = new LeaderTransfers({
    groups: [STUCK_GROUP],
    core: { candidate_lag_max: 0 },
    runtime: {
      monotonic_ms: () => 0,
      after: (_delay_ms, run) => {
        due.push(run);
        return () => undefined;
      },
    },
    isConnected: () => true,
    requestTransfer: () => {
      requests += 1;
      return true;
    },
  });
  const ended: number[] = [];
  void leader_transfers.transferAll().then((groups) => ended.push(groups));
  for (let turns = 0; turns < 10; turns += 1) {
    for (const run of due.splice(0)) run();
    await new Promise(setImmediate);
  }
  t.deepEqual(ended, [0]);
  t.is(requests, 3);
});

test('a follower requests no transfer', async (t) => {
  const leader_transfers = new LeaderTransfers({
    groups: [{ ...STUCK_GROUP, role: 'follower' }],
    core: { candidate_lag_max: 0 },
    runtime: { monotonic_ms: () => 0, after: () => () => undefined },
    isConnected: () => true,
    requestTransfer: () => t.fail('a transfer was requested'),
  });
  t.false(await leader_transfers.transfer(0, null));
});

/** Runs `work` on a real leader whose last write takes `sync_ms`. Returns its result, or null if it does not end. */
async function withSlowDisk<T>(sync_ms: number, work: (transfers: LeaderTransfers) => Promise<T>): Promise<T | null> {
  const script = scriptWithLeader();
  const core = script.group(1);
  if (core === null) throw new Error('the leader is not running');
  script.holdDisk(1);
  script.propose(1, 'a');
  let now_ms = 0;
  const timers = new Map<() => void, number>();
  const transfers: LeaderTransfers = new LeaderTransfers({
    groups: [core],
    core: { candidate_lag_max: 0 },
    runtime: {
      monotonic_ms: () => now_ms,
      after: (delay_ms, run) => {
        timers.set(run, now_ms + delay_ms);
        return () => void timers.delete(run);
      },
    },
    isConnected: () => true,
    requestTransfer: (group, to) => {
      script.transfer(1, to);
      if (script.lines.at(-1)?.includes('TRANSFER_PENDING')) transfers.onRefused(group);
      return true;
    },
  });
  const results: T[] = [];
  void work(transfers).then((result) => results.push(result));
  while (results.length === 0 && now_ms < 10_000) {
    now_ms += 20;
    // Without ticks, the core does not step down for a disk that never syncs.
    if (Number.isFinite(sync_ms)) script.pass(20);
    if (now_ms === sync_ms) script.syncDisk(1);
    transfers.observe(0, core);
    for (const [run, at_ms] of [...timers]) if (at_ms <= now_ms && timers.delete(run)) run();
    await new Promise(setImmediate);
  }
  return results[0] ?? null;
}

test('transferAll waits for a disk that needs several leases', async (t) => {
  t.is(await withSlowDisk(940, (transfers) => transfers.transferAll()), 1);
});

test('a single transfer waits for a disk that needs several leases', async (t) => {
  t.true(await withSlowDisk(940, (transfers) => transfers.transfer(0, 2)));
});

test('transferAll waits for a transfer that is already in progress', async (t) => {
  const transferred = await withSlowDisk(940, (transfers) => {
    void transfers.transfer(0, 2);
    return transfers.transferAll();
  });
  t.is(transferred, 1);
});

test('the wait for a slow disk is bounded', async (t) => {
  t.is(await withSlowDisk(Number.POSITIVE_INFINITY, (transfers) => transfers.transferAll()), 0);
  t.false(await withSlowDisk(Number.POSITIVE_INFINITY, (transfers) => transfers.transfer(0, 2)));
});
