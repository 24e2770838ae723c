/** The messages of valid peers that the router keeps from a Paxos group. */
import test from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import type { BootstrapDriver } from '../../../src/ts/paxos/bootstrap/driver.js';
import type { Message } from '../../../src/ts/paxos/core/types.js';
import { PeerRouter, type PeerRouterOptions } from '../../../src/ts/paxos/driver/router.js';
import { PROCESS_RUNTIME } from '../../../src/ts/paxos/runtime.js';
import { acceptAt, ballotOf, heartbeatAt, memberOf, Probe } from '../core/probe.js';

const PRE_VOTE: Message = { type: 'pre_vote', round: 1, chosen_through: 0 };
const MESSAGES = [PRE_VOTE, acceptAt(ballotOf(1, 2), 1, 'a'), heartbeatAt(ballotOf(1, 2), 0)];

/** The types of the messages from member 2 that reach a group. */
function delivered(changes: Partial<PeerRouterOptions>, group = 0, messages = MESSAGES): string[] {
  const types: string[] = [];
  const router = new PeerRouter({
    groups: [new Probe().group],
    bootstrap: { isInitialMember: () => true } as unknown as BootstrapDriver,
    logger: lineLogger(() => undefined),
    runtime: PROCESS_RUNTIME,
    deferred_bytes_max: 0,
    isSuspended: () => false,
    isConfigured: () => true,
    waiting_bytes: () => 0,
    isLowOnSpace: () => false,
    deliver: (_group, _from, { type }) => types.push(type),
    ...changes,
  });
  const peer = { replica: 2, incarnation: memberOf(2).incarnation };
  for (const message of messages) router.receive(peer, { group, from: 2, to: 1, message });
  return types;
}

test('drops the messages for a group that does not exist', (t) => {
  t.deepEqual(delivered({}, 1), []);
});

test('drops the pre-vote of a replica that the configuration does not list', (t) => {
  t.deepEqual(delivered({ isConfigured: () => false }), ['accept', 'heartbeat']);
});

test('delivers the commit index that an unlisted replica announces in round 0', (t) => {
  const announcement: Message = { type: 'pre_vote', round: 0, chosen_through: 5_000 };
  t.deepEqual(delivered({ isConfigured: () => false }, 0, [announcement]), ['pre_vote']);
});

test('drops an accept while too many bytes wait for the disk', (t) => {
  t.deepEqual(delivered({ waiting_bytes: () => 2 ** 30 }), ['pre_vote', 'heartbeat']);
});
