/** Limits the requests that sign-ins make to the provider, and shares that limit among the callers. */
import { isIPv6 } from 'node:net';
import { TokenBucket } from '../../common/throttling/token_bucket.js';
import { ApiError } from '../api/problem.js';

/** Anyone can call the sign-in routes, so together they may ask the provider only this often in a second. */
export const PROVIDER_CALLS_PER_S = 20;
/** The queue holds five seconds of calls, which is less than the console and the command line wait. */
export const WAITING_MAX = 5 * PROVIDER_CALLS_PER_S;
const PROXIES_MAX = 4;

/** Names a caller, from the general to the specific. */
export type Source = readonly string[];

interface Waiter {
  resolve(): void;
  reject(error: Error): void;
}

/** The calls whose sources begin with the same names. Its children take turns, in the order of the map. */
interface Branch {
  size: number;
  readonly children: Map<string | Waiter, Branch>;
}

/**
 * Hierarchical round robin: at each level of their sources, the callers get equal shares. A caller who invents names
 * therefore only divides its own share, and no proxy needs to be trusted.
 */
export class FairQueue {
  readonly #root: Branch = { size: 0, children: new Map() };
  /** A bucket that has been filling for ever starts full. */
  readonly #bucket = new TokenBucket(60 * PROVIDER_CALLS_PER_S, Number.NEGATIVE_INFINITY);
  #timer: NodeJS.Timeout | undefined;

  /** Resolves when it is the caller's turn. A full queue rejects a call of the source with the most, with `rate_limited`. */
  turn(source: Source): Promise<void> {
    return new Promise((resolve, reject) => {
      add(this.#root, [...source, { resolve, reject }]);
      if (this.#root.size > WAITING_MAX) {
        const reason = 'this node has too many sign-ins from your address: try again, or use an API key';
        remove(this.#root, 'evict').reject(new ApiError('rate_limited', reason));
      }
      if (this.#timer === undefined) this.#serve();
    });
  }

  #serve(): void {
    const { granted, wait_ms } = this.#bucket.take(this.#root.size, 60 * PROVIDER_CALLS_PER_S, performance.now());
    for (let count = 0; count < granted; count += 1) remove(this.#root, 'serve').resolve();
    this.#timer = this.#root.size === 0 ? undefined : setTimeout(() => this.#serve(), wait_ms);
  }
}

/** The source of an anonymous call: the address of the connection, and then those that proxies have added, last first. */
export function sourceOf(address: string | undefined, forwarded_for: string | readonly string[] = []): Source {
  const forwarded = [forwarded_for].flat().flatMap((line) => line.split(','));
  return ['anonymous', ...[address ?? '', ...forwarded.slice(-PROXIES_MAX).reverse()].map(networkOf)];
}

/** Some proxies add the client's port, and one IPv6 host has a whole /64. */
function networkOf(text: string): string {
  const ipv4 = /\d+\.\d+\.\d+\.\d+/.exec(text)?.[0];
  const host = text.trim().replace(/^\[|\].*|%.*/g, '');
  if (ipv4 !== undefined || !isIPv6(host)) return ipv4 ?? '';
  const [head = [], tail = []] = host.split('::').map((part) => part.split(':').filter((group) => group !== ''));
  const groups = [...head, ...Array(8 - head.length - tail.length).fill('0'), ...tail];
  return groups.slice(0, 4).join(':');
}

function add(branch: Branch, [name, ...rest]: readonly (string | Waiter)[]): void {
  branch.size += 1;
  if (name === undefined) return;
  const child = branch.children.get(name) ?? { size: 0, children: new Map() };
  branch.children.set(name, child);
  add(child, rest);
}

type Child = [string | Waiter, Branch];

/** Takes a waiter. A branch that is served moves behind its siblings. One that loses a call has had no turn, and stays. */
function remove(branch: Branch, purpose: 'serve' | 'evict'): Waiter {
  const [name, child] = (purpose === 'serve' ? nextChild : largestChild)([...branch.children]);
  branch.size -= 1;
  if (purpose === 'serve' || child.size === 1) branch.children.delete(name);
  if (typeof name !== 'string') return name;
  if (child.size > 1) branch.children.set(name, child);
  return remove(child, purpose);
}

function nextChild(children: Child[]): Child {
  return children.reduce((first) => first);
}

/** Of equal ones it takes the last, so that a call that has waited keeps its place. */
function largestChild(children: Child[]): Child {
  return children.reduce((largest, each) => (each[1].size >= largest[1].size ? each : largest));
}
