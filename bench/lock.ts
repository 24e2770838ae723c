/**
 * `npm run bench -- lock`: the throughput of acquiring, renewing and reading locks. Three lock servers run as
 * processes; each client in this process has one call in flight. `--keys N` instead fills the servers with keys, and
 * measures their memory and either a restart or the expiry of the keys.
 */
import { LockCalls } from '../src/ts/lock_client/lock_calls.js';
import { LockError } from '../src/ts/lock_client/lock_error.js';
import { RetCode } from '../src/ts/protocol/ret_code.js';
import { RpcClient } from '../src/ts/rpc/client/client.js';
import { MasterClient } from '../src/ts/rpc/client/master_client.js';
import { measureClosedLoop } from './common/calls.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { TOPIC_ID } from './common/queues.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { watchedLocks, withCluster } from './common/servers.js';
import type { WatchedServer } from './common/usage.js';
import { FILL_CONCURRENCY, fillWithKeys } from './lock/keys.js';

const LEASE_MS = 60_000n;
const TIMEOUT_MS = 30_000;
const LIMITS = { timeout_ms: TIMEOUT_MS };
const CASES = ['acquire', 'renew', 'read'] as const;

await runSubject(
  {
    subject: 'lock',
    about: 'Acquires free locks, renews held ones and reads them; or fills the servers with keys.',
    options: {
      engine: 'both',
      concurrency: '1,10,100',
      seconds: '4',
      'warm-up': '6',
      groups: '1',
      keys: '0',
      'lease-s': '0',
    },
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  const [groups, keys] = [options.number('groups'), options.number('keys')];
  for (const engine of options.engines) {
    await withCluster({ engine, stores: 1, locks: 3, groups }, async (cluster) => {
      const rpc = new RpcClient({ socket_timeout_ms: TIMEOUT_MS, connections_max: FILL_CONCURRENCY });
      const addrs = cluster.locks.map((_, lock) => cluster.lockAddress(lock));
      const calls = new LockCalls(new MasterClient(rpc), { topic_id: TOPIC_ID, lock_id: 1, addrs });
      try {
        if (keys > 0) {
          const work = { cluster, calls, keys, groups, lease_s: options.number('lease-s') };
          rows.push({ subject: 'lock', engine, ...(await fillWithKeys(work)) });
          return;
        }
        const servers = watchedLocks(cluster);
        const seconds = options.number('warm-up') / CASES.length;
        const most = Math.max(...options.numbers('concurrency'));
        await measureClients(engine, calls, { label: 'warm-up', clients: most, seconds, servers });
        for (const clients of options.numbers('concurrency').filter((number) => number > 0)) {
          const load = { label: `${clients} clients`, clients, seconds: options.number('seconds'), servers };
          rows.push(...(await measureClients(engine, calls, load)));
        }
      } finally {
        await rpc.close();
      }
    });
  }
  return rows;
}

interface Load {
  /** Makes the lock keys unique, because the locks of previous loads are still held. */
  readonly label: string;
  readonly clients: number;
  readonly seconds: number;
  readonly servers: readonly WatchedServer[];
}

async function measureClients(engine: Engine, calls: LockCalls, load: Load): Promise<Row[]> {
  const { label, clients, seconds, servers } = load;
  const versions = new Map<number, bigint>();
  const held = (client: number): string => `held ${label} ${client}`;
  /** Acquires or renews a lock. Resolves to its new version, or to 0 if the server refused. */
  const put = async (lock_key: string, version: bigint): Promise<bigint> => {
    const lock = { lock_key, client_id: 'bench', version, lease_time_ms: LEASE_MS };
    const written = await calls.acquireLock(lock, LIMITS);
    return written.ret === RetCode.OK ? written.version : 0n;
  };
  for (let client = 0; client < clients; client += 1) versions.set(client, await put(held(client), 0n));
  let next = 0;
  const works: Readonly<Record<(typeof CASES)[number], (client: number) => Promise<boolean>>> = {
    acquire: async () => (await put(`free ${label} ${next++}`, 0n)) > 0n,
    renew: async (client) => {
      const version = await put(held(client), versions.get(client) ?? 0n);
      versions.set(client, version);
      return version > 0n;
    },
    read: async (client) => (await calls.getLockInfo(held(client), LIMITS)) !== null,
  };
  const rows: Row[] = [];
  for (const name of CASES) {
    progress(`lock: ${engine}, ${label}, ${name}`);
    const call = (client: number): Promise<boolean> => works[name](client).catch(refused);
    const metrics = await measureClosedLoop({ callers: clients, seconds, items: 1, payload_bytes: 0, servers, call });
    rows.push({ subject: 'lock', engine, case: name, payload_bytes: 0, concurrency: clients, ...metrics });
  }
  return rows;
}

function refused(error: unknown): false {
  if (error instanceof LockError) return false;
  throw error;
}
