/** The timer of `--form-with-majority`. */
import test from 'ava';
import { lineLogger } from '../../../src/ts/common/logger.js';
import { BootstrapDriver } from '../../../src/ts/paxos/bootstrap/driver.js';
import { DurableProgress } from '../../../src/ts/paxos/bootstrap/durable_progress.js';
import { fakeLog } from '../storage/fake_log.js';
import { HOST } from '../transport/sockets.js';

test('a replica that has already bootstrapped ignores --form-with-majority without a warning', async (t) => {
  const { log } = fakeLog();
  const [timers, writes, warnings]: [(() => unknown)[], number[], string[]] = [[], [], []];
  const ignore = (): void => undefined;
  const driver = new BootstrapDriver({
    replica: 1,
    replicas: [{ id: 1, host: HOST, paxos_port: 1 }],
    log,
    progress: new DurableProgress(log, [0]),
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
  const started = driver.start();
  // The loop also visits the writes that each step adds.
  for (const record of writes) driver.durable(record);
  await started;
  t.true(driver.may_vote);
  driver.listening();
  await timers[0]?.();
  t.deepEqual(warnings, []);
});
