/** Keeps the transactions that a handler opens inside the transaction of the inbox. */
import type { PoolClient } from 'pg';

const BEGIN = /^\s*(?:begin|start\s+transaction)\b[\w\s,]*(?:;\s*)?$/i;
const COMMIT = /^\s*(?:commit|end)(?:\s+(?:work|transaction))?\s*(?:;\s*)?$/i;
const ROLLBACK = /^\s*(?:rollback|abort)(?:\s+(?:work|transaction))?\s*(?:;\s*)?$/i;
const SAVEPOINT = 'savepoint phxqueue_handler';

/** Turns the statements BEGIN, COMMIT and ROLLBACK on `tx` into savepoints, until the returned function is called. */
export function nestTransactions(tx: PoolClient, beforeQuery: () => void): () => void {
  let depth = 0;
  let has_committed = false;
  const translate = (text: string): string => {
    if (BEGIN.test(text)) {
      depth += 1;
      // Within a transaction, BEGIN just applies its modes, or refuses them.
      return `${SAVEPOINT}; ${text}`;
    }
    const is_commit = COMMIT.test(text);
    if (!is_commit && !ROLLBACK.test(text)) return text;
    has_committed ||= is_commit;
    // The chained transaction catches the handler's later writes, which would otherwise commit one by one.
    if (depth === 0) return has_committed ? 'select' : 'rollback and chain';
    depth -= 1;
    return is_commit ? `release ${SAVEPOINT}` : `rollback to ${SAVEPOINT}; release ${SAVEPOINT}`;
  };
  const translateQuery = (query: unknown): unknown => {
    beforeQuery();
    if (typeof query === 'string') return translate(query);
    if (typeof query !== 'object' || query === null || 'submit' in query) return query;
    if (!('text' in query) || typeof query.text !== 'string') return query;
    const text = translate(query.text);
    // A prepared query cannot have two statements.
    return text === query.text ? query : { ...query, text, name: undefined, queryMode: undefined };
  };
  const [original, own] = [tx.query, Object.getOwnPropertyDescriptor(tx, 'query')];
  const value = (query: unknown, ...rest: unknown[]): unknown =>
    Reflect.apply(original, tx, [translateQuery(query), ...rest]);
  Object.defineProperty(tx, 'query', { value, configurable: true, writable: true });
  return () => {
    if (own === undefined) Reflect.deleteProperty(tx, 'query');
    else Object.defineProperty(tx, 'query', own);
  };
}
