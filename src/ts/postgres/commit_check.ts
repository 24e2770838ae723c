/**
 * After a failed query, PostgreSQL turns a COMMIT into a ROLLBACK, which `pg` reports as a success. A handler that has
 * caught the query's error would return, and its message would be acknowledged without its writes.
 */
import type { EventEmitter } from 'node:events';
import { PhxQueueError } from '../sdk/errors.js';
import { IDLE } from './connections.js';

const PROBLEM = 'the transaction of a claim was rolled back, because a query in it failed: rethrow, or use a savepoint';

interface RunningQuery {
  readonly text?: string;
  callback?: (error: Error) => void;
}

/** The internals of a client of `pg`. Older versions name the running query without the underscore. */
interface PgClient {
  readonly connection?: EventEmitter;
  readonly _activeQuery?: RunningQuery | null;
  readonly activeQuery?: RunningQuery | null;
}

/** A batch makes many claims in one transaction. */
const WATCHED = new WeakSet<EventEmitter>();

/** Makes the COMMIT of the open transaction fail if it rolls back. Does nothing unless `driver` is a client of `pg`. */
export function checkCommit(driver: unknown): void {
  const client: PgClient = Object(driver);
  const { connection } = client;
  if (typeof connection?.prependListener !== 'function' || WATCHED.has(connection)) return;
  const onComplete = ({ text }: { text: string }): void => {
    if (text !== 'ROLLBACK') return;
    const query = client._activeQuery ?? client.activeQuery;
    if (query?.callback === undefined || !/^\s*commit\b/i.test(query.text ?? '')) return;
    const { callback } = query;
    query.callback = () => callback(new PhxQueueError('rolled_back', PROBLEM));
  };
  const onReady = ({ status }: { status: string }): void => {
    if (status !== IDLE) return;
    WATCHED.delete(connection);
    connection.off('commandComplete', onComplete).off('readyForQuery', onReady);
  };
  WATCHED.add(connection);
  connection.prependListener('commandComplete', onComplete).prependListener('readyForQuery', onReady);
}
