/** Takes connections from a pool and ends them, so that a silent database is never awaited for ever. */
import { connect } from 'node:net';
import type { Pool, PoolClient, QueryResult } from 'pg';
import { startTimeLimit } from '../sdk/clock.js';

/** The limits for a pool that sets no `connectionTimeoutMillis` or `query_timeout`. */
const CONNECT_MS_MAX = 10_000;
const QUERY_MS_MAX = 30_000;
/** The code of CancelRequest in PostgreSQL's protocol. */
const CANCEL_REQUEST = 80_877_102;
const CANCEL_MS_MAX = 2_000;

/** What the JavaScript client of `pg` knows of its session. */
interface Backend {
  readonly host?: string;
  readonly port?: number;
  readonly processID?: number | null;
  readonly secretKey?: number | null;
  readonly readyForQuery?: boolean;
}

/** Takes a connection within a time limit. With `may_queue`, the wait for a busy pool has no limit of ours. */
export function takeConnection(pool: Pool, may_queue = false): Promise<PoolClient> {
  if (!pool.listeners('acquire').includes(coverHandover)) pool.on('acquire', coverHandover);
  const { options } = pool;
  const limit_ms = options.connectionTimeoutMillis;
  if (limit_ms || (may_queue && (pool.idleCount > 0 || pool.totalCount >= options.max))) return pool.connect();
  // The pool reads this option before `connect` returns. Unlike a timer of ours, it can close the socket and free its place.
  options.connectionTimeoutMillis = CONNECT_MS_MAX;
  try {
    return pool.connect();
  } finally {
    options.connectionTimeoutMillis = limit_ms;
  }
}

/** The pool removes its listener before the taker can add one, so an error in the same read would end the process. */
function coverHandover(client: PoolClient): void {
  const ignore = (): void => undefined;
  client.on('error', ignore);
  process.nextTick(() => client.off('error', ignore));
}

/** Runs a query within the pool's time limit, or else within `limit_ms`. After a failure, discard the connection. */
export function queryInTime(
  pool: Pool,
  client: PoolClient,
  text: string,
  values: unknown[] = [],
  limit_ms = QUERY_MS_MAX,
): Promise<QueryResult> {
  const query = { text, values, query_timeout: pool.options.query_timeout || limit_ms };
  return new Promise((resolve, reject) => {
    // Older versions of pg 8 ignore the `query_timeout` of a single query.
    const cancelLimit = startTimeLimit(() => reject(new Error('Query read timeout')), query.query_timeout);
    client.query(query).finally(cancelLimit).then(resolve, reject);
  });
}

/** Closes a connection, and cancels its query. The server would not notice the close while that query waits for a lock. */
export function discard(pool: Pool, client: PoolClient): void {
  // With a stream of the application's own, the host and the port may mean nothing.
  if (pool.options.stream === undefined) cancelQuery(client as Backend);
  client.release(true);
}

function cancelQuery({ host, port, processID, secretKey, readyForQuery }: Backend): void {
  if (readyForQuery !== false || host === undefined || port === undefined) return;
  if (typeof processID !== 'number' || typeof secretKey !== 'number') return;
  const request = Buffer.alloc(16);
  for (const [at, word] of [request.length, CANCEL_REQUEST, processID, secretKey].entries()) {
    request.writeInt32BE(word | 0, 4 * at);
  }
  const socket = host.startsWith('/') ? connect(`${host}/.s.PGSQL.${port}`) : connect(port, host);
  const close = (): void => void socket.destroy();
  socket.on('error', close).setTimeout(CANCEL_MS_MAX, close).resume().write(request);
}
