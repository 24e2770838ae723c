import test from 'ava';
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { type GroupView, LeaderTransfers } from '../../../src/ts/paxos/driver/leader_transfers.js';

/** A group that this replica leads and whose transfers never complete. */
const STUCK_GROUP: GroupView = {
  self: 1,
  role: 'leader',
  leader: 1,
  highest_ballot: NO_BALLOT,
  configurations: [],
  applied_through: 0,
  lease_ms: 300,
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
    runtime: { after: () => () => undefined },
    isConnected: () => true,
    requestTransfer: () => t.fail('a transfer was requested'),
  });
  t.false(await leader_transfers.transfer(0, null));
});
