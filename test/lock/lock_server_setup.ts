/** What lock_server.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { LOCK_ID, type LockCluster, TOPIC_ID } from './lock_fixture.js';

const FORCE = UINT64_MAX;
const DESTINATION = { topic_id: TOPIC_ID, lock_id: LOCK_ID };

/** Tries each replica in turn until the master answers. */
export class Caller {
  readonly #cluster: LockCluster;
  readonly #client = new RpcClient();

  constructor(t: ExecutionContext, cluster: LockCluster) {
    this.#cluster = cluster;
    t.teardown(() => this.#client.close());
  }

  async acquire(lock_key: string, client_id: string, lease_time_ms: bigint, version = 0n): Promise<[number, bigint]> {
    const lock_info = { lock_key, client_id, version, lease_time_ms };
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    const body = encode('AcquireLockRequest', { ...DESTINATION, lock_info, exact: true });
    const reply = await this.#call('AcquireLock', body);
    return [reply.result, decode('AcquireLockResponse', reply.body).version];
  }

  async set(key: string, lease_time_ms: bigint): Promise<number> {
    const string_info = { key, value: Buffer.from('v'), version: FORCE, lease_time_ms };
    return (await this.#call('SetString', encode('SetStringRequest', { ...DESTINATION, string_info }))).result;
  }

  async holder(lock_key: string): Promise<string | undefined> {
    const reply = await this.#call('GetLockInfo', encode('GetLockInfoRequest', { ...DESTINATION, lock_key }));
    return decode('GetLockInfoResponse', reply.body).lock_info?.client_id;
  }

  async #call(method: string, body: Uint8Array): Promise<{ result: number; body: Uint8Array }> {
    let answer: { result: number; body: Uint8Array } | null = null;
    await this.#cluster.until(`${method} is answered`, async () => {
      for (const address of this.#cluster.addresses) {
        answer = await this.#client.call(address, 'lock', method, body).catch((error: unknown) => {
          // These calls are safe to repeat.
          if (error instanceof PhxError && error.retryable) return null;
          throw error;
        });
        if (answer !== null && answer.result !== RetCode.NOT_MASTER && answer.result !== RetCode.NO_MASTER) return true;
      }
      return false;
    });
    return answer ?? { result: RetCode.SYS, body };
  }
}
