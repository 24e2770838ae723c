/**
 * Tests the TCP transport between replicas over real sockets. A connection opens with a hello message, and periodic
 * status messages serve as pings. Both carry the sender's report, a description of its own state.
 */

import test from 'ava';
import { STATUS_ACK } from '../../../../src/ts/paxos/transport/handshake.js';
import { until, untilFound } from '../../../support/waiting.js';
import { silentPeer } from '../sockets.js';
import { replicasOf, start } from '../transport_setup.js';

test.serial('redials only the data connection if only that one is unresponsive', async (t) => {
  const replicas = await replicasOf(2);
  const deaf = await silentPeer(replicas[1]?.paxos_port ?? 0);
  t.teardown(() => deaf.close());
  const one = await start(t, replicas, 1);
  const [control] = await untilFound('both connections are open', () =>
    deaf.sockets.length === 2 ? deaf.sockets : undefined,
  );
  control?.on('data', () => control.write(STATUS_ACK));
  control?.resume();
  await until('the data connection is redialled', () => deaf.sockets.length === 3);
  t.false(control?.destroyed);
  t.deepEqual(one.warnings, ['peer is not responding on the data connection; reconnecting replica=2']);
});
