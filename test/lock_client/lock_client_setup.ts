/** What lock_client.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import { LockCalls } from '../../src/ts/lock_client/lock_calls.js';
import { LockClient } from '../../src/ts/lock_client/lock_client.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { type MasterCall, MasterClient, type MasterResponse } from '../../src/ts/rpc/client/master_client.js';
import { LOCK_ID, LockCluster, TOPIC_ID } from '../lock/lock_fixture.js';

/** A long master lease, so that a busy machine does not cause a failover. */
const LONG_MASTER_LEASE = { lock_paxos_master_lease: 5_000 };

/** Opens a client that closes after the test. */
export async function openClient(t: ExecutionContext, cluster: LockCluster): Promise<LockClient> {
  const { global_config_path } = cluster;
  const locks = await LockClient.open({ global_config_path, client_id: 'test', timeout_ms: 30_000 });
  t.teardown(() => locks.close());
  return locks;
}

/** Starts one lock server with a long master lease. */
export function singleReplica(t: ExecutionContext): Promise<LockCluster> {
  return LockCluster.start(t, { replicas: 1, topic: LONG_MASTER_LEASE });
}

/** Forwards calls to the real servers and drops selected replies. */
class ReplyDropper {
  readonly lost: string[] = [];
  /** The methods whose next replies are dropped. */
  readonly next: string[] = [];
  /** Called before the client receives each reply. */
  onAnswer: () => void = () => undefined;
  /** Replies are held back until this resolves. */
  reply_gate: Promise<unknown> = Promise.resolve();
  readonly answered: string[] = [];
  /** When each call began. */
  readonly called_ms: number[] = [];
  readonly #masters: MasterClient;

  constructor(masters: MasterClient) {
    this.#masters = masters;
  }

  async call(call: MasterCall): Promise<MasterResponse> {
    this.called_ms.push(performance.now());
    const response = await this.#masters.call(call);
    await this.reply_gate;
    this.answered.push(call.method);
    this.onAnswer();
    const at = this.next.indexOf(call.method);
    if (at < 0) return response;
    this.next.splice(at, 1);
    this.lost.push(call.method);
    throw new PhxError('RPC_TIMEOUT', 'the answer was lost', { retryable: true });
  }
}

/** Starts one lock server whose replies the test can drop. */
export async function startWithReplyDropper(t: ExecutionContext) {
  const cluster = await singleReplica(t);
  const client = new RpcClient();
  t.teardown(() => client.close());
  const masters = new ReplyDropper(new MasterClient(client));
  const calls = new LockCalls(masters, { topic_id: TOPIC_ID, lock_id: LOCK_ID, addrs: cluster.addresses });
  return { cluster, masters, calls, locks: new LockClient(calls, {}) };
}
