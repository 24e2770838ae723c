/** The driver of a single replica, on a log in memory. */
import test from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { BootstrapDriver } from '../../../src/ts/paxos/bootstrap/driver.js';
import { DurableProgress } from '../../../src/ts/paxos/bootstrap/durable_progress.js';
import type { HelloReply } from '../../../src/ts/paxos/transport/handshake.js';
import { fakeLog } from '../storage/fake_log.js';
import { HOST } from '../transport/sockets.js';

/** Starts a replica that has chosen `chosen_through` instances. `flush` completes its writes. */
async function startDriver(chosen_through: number) {
  const { log } = fakeLog();
  const [timers, writes, warnings]: [(() => unknown)[], number[], string[]] = [[], [], []];
  const ignore = (): void => undefined;
  const driver = new BootstrapDriver({
    replica: 1,
    replicas: [{ id: 1, host: HOST, paxos_port: 1 }],
    log,
    progress: new DurableProgress(log, [chosen_through]),
    runtime: {
      seed: () => 7,
      after: (_delay_ms, run) => {
        timers.push(run);
        return ignore;
      },
    },
    form_with_majority: true,
    level_max: 0,
    logger: lineLogger((level, line) => level !== 'info' && warnings.push(line)),
    write: (record) => writes.push(record),
    onIdentityChanged: ignore,
    onReportChanged: ignore,
    onBootstrapped: ignore,
    onMayVote: ignore,
    onVoteRevoked: ignore,
  });
  const flush = (): void => {
    // The loop also completes the writes that each step adds.
    for (let record = writes.shift(); record !== undefined; record = writes.shift()) driver.durable(record);
  };
  const started = driver.start();
  flush();
  await started;
  return { driver, flush, timers, warnings };
}

test('a replica that has already bootstrapped ignores --form-with-majority without a warning', async (t) => {
  const { driver, timers, warnings } = await startDriver(0);
  t.true(driver.may_vote);
  driver.listening();
  await timers[0]?.();
  t.deepEqual(warnings, []);
});

test('a replica that answers a hello before it has sent one reports all its durable progress', async (t) => {
  const { driver, flush } = await startDriver(100);
  const replies: HelloReply[] = [];
  const empty = { durable_progress: 0, agreed_members: null, initial_members: null, member_id: null };
  const peer = { incarnation: '2'.repeat(16), boot_count: 1, boot_id: '3'.repeat(16), ...empty };
  driver.onHello(2, peer, (reply) => replies.push(reply));
  flush();
  t.true(driver.report().durable_progress > 100);
  t.deepEqual(replies, [{ type: 'accepted', report: driver.report() }]);
});
