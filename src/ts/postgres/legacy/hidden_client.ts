/** Finds the client of `pg` beneath a transaction of Kysely or Prisma 8, which show neither that client nor its commit. */
import { randomUUID } from 'node:crypto';
import Module from 'node:module';
import { adapt, fieldOf, type Transaction } from '../transactions.js';

const CLIENT_FILE = /[\\/]pg[\\/]lib[\\/]client\.js$/;

/** For the parameter of each running search: the client that has got it. */
const searches = new Map<unknown, unknown>();
let is_observing: boolean | undefined;

/** Sends a unique parameter through `tx`, and resolves to the client that gets it. A bundled `pg` is not found. */
export async function findHiddenClient(tx: Transaction): Promise<unknown> {
  is_observing ??= observeClients();
  if (!is_observing) return undefined;
  const token = randomUUID();
  searches.set(token, undefined);
  try {
    await adapt('inbox.claim', tx).query('select $1::text as result', [token]);
    return searches.get(token);
  } finally {
    searches.delete(token);
  }
}

/** Prisma may have a copy of `pg` that an import would not find. Returns whether any copy is loaded. */
function observeClients(): boolean {
  const modules: object = Object(fieldOf(Module, '_cache'));
  const files = Object.keys(modules).filter((file) => CLIENT_FILE.test(file));
  for (const file of files) {
    const prototype: object = Object(fieldOf(fieldOf(fieldOf(modules, file), 'exports'), 'prototype'));
    const query = fieldOf(prototype, 'query');
    if (typeof query !== 'function') continue;
    Reflect.set(prototype, 'query', function (this: unknown, ...args: unknown[]): unknown {
      const first = fieldOf(fieldOf(args[0], 'values') ?? args[1], '0');
      if (searches.has(first)) searches.set(first, this);
      return query.apply(this, args);
    });
  }
  return files.length > 0;
}
