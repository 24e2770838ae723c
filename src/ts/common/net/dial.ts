import dns, { type LookupAddress } from 'node:dns';
import { connect, type LookupFunction, type Socket } from 'node:net';
import { errorMessage } from '../../errors.js';
import { socketOptions } from './address.js';

/** The look-ups in progress, by host name. */
const lookups = new Map<string, Promise<LookupAddress[]>>();

/** Opens a connection. A host name is resolved anew, and each of its addresses is tried in turn. */
export function dial(host: string, port: number): Socket {
  const options = { noDelay: true, keepAlive: true, autoSelectFamily: true, lookup: sharedLookup };
  return connect({ ...options, ...socketOptions(host, port) });
}

/** Describes why `dial` failed. If a name has several addresses, Node.js reports an error without a message. */
export function dialProblem(error: Error): string {
  return error instanceof AggregateError ? error.errors.map(errorMessage).join('; ') : error.message;
}

/**
 * Lets concurrent connects to one name share a look-up. A look-up cannot be cancelled and occupies a thread, so retries
 * would otherwise pile up while a DNS server hangs.
 */
const sharedLookup: LookupFunction = (host, options, callback) => {
  let lookup = lookups.get(host);
  if (lookup === undefined) {
    lookup = new Promise<LookupAddress[]>((resolve, reject) => {
      dns.lookup(host, { ...options, all: true }, (error, addresses) => (error ? reject(error) : resolve(addresses)));
    }).finally(() => lookups.delete(host));
    lookups.set(host, lookup);
  }
  lookup.then(
    (addresses) => callback(null, addresses),
    (error: NodeJS.ErrnoException) => callback(error, []),
  );
};
