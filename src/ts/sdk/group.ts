import { argumentError, PhxQueueError } from './errors.js';
import type { PushInfo, PushOptions } from './push.js';
import type { Session } from './session.js';
import type { GroupInfo, NewGroupSettings, PurgeFilter, TenantInfo } from './settings.js';
import { formatInstant, pathOf, toCamelCase, toSnakeCase } from './wire.js';

/** Manages one group of a queue. Each group receives every message, and its workers share them. */
export class Group {
  readonly name: string;
  readonly #session: Session;
  readonly #queue: string;
  readonly #path: string;

  /** @internal */
  constructor(session: Session, queue: string, name: string) {
    this.name = name;
    this.#session = session;
    this.#queue = queue;
    this.#path = pathOf(queue, 'groups', name);
  }

  /** Creates the group. If it exists, this replaces all settings that it overrides. */
  async create(settings: NewGroupSettings = {}): Promise<GroupInfo> {
    return toCamelCase(await this.#session.request('PUT', this.#path, { body: toSnakeCase(settings) }));
  }

  /** Reads the group's settings and counts. */
  async info(): Promise<GroupInfo> {
    return toCamelCase(await this.#session.request('GET', this.#path));
  }

  /** Stops new deliveries. Workers can still settle the messages that they hold. */
  async pause(): Promise<void> {
    await this.#session.request('POST', `${this.#path}/pause`, { repeatable: true });
  }

  /** Ends a pause. */
  async resume(): Promise<void> {
    await this.#session.request('POST', `${this.#path}/resume`, { repeatable: true });
  }

  /**
   * Discards the messages that the group has not settled, or those of one tenant or key, except dead letters. Resolves
   * to their number.
   */
  async purge(filter?: PurgeFilter): Promise<number> {
    // A filter whose variable is unset by mistake must not discard the messages of all tenants.
    const fields = ['tenant', 'key'] as const;
    const is_filter = typeof filter === 'object' && filter !== null;
    const is_valid = is_filter
      ? fields.some((name) => name in filter) &&
        fields.every((name) => !(name in filter) || typeof filter[name] === 'string')
      : typeof filter !== 'string';
    if (!is_valid) throw argumentError('the filter of a purge needs a tenant or a key, and both must be strings');
    return (
      await this.#session.request<{ count: number }>('POST', `${this.#path}/purge`, is_filter ? { body: filter } : {})
    ).count;
  }

  /** Reads the tenants that have the most messages in the group, largest backlog first. `limit` is at most 1,000. */
  async tenants({ limit = 100 }: { readonly limit?: number } = {}): Promise<TenantInfo[]> {
    const [path, query] = [pathOf(this.#queue, 'tenants'), { group: this.name, limit }];
    return (await this.#session.request<{ tenants: object[] }>('GET', path, { query })).tenants.map((json) =>
      toCamelCase(json),
    );
  }

  /** Delivers again the messages that became ready at or after `since`. Resolves to their number. */
  async replay(since: Date | number): Promise<number> {
    const body = { since: formatInstant('since', since) };
    return (await this.#session.request<{ count: number }>('POST', `${this.#path}/replay`, { body })).count;
  }

  /**
   * Makes the server deliver the group's messages to a URL, as signed POST requests, or replaces the push settings.
   * Workers cannot receive from the group meanwhile.
   */
  async push(options: PushOptions): Promise<PushInfo> {
    if (typeof options?.url !== 'string' && !(options?.url instanceof URL)) {
      throw argumentError("push needs options with a URL, such as { url: 'https://example.com/hook' }");
    }
    // As JSON, a Headers or a Map would be empty.
    if (Symbol.iterator in Object(options.headers)) throw argumentError('headers must be a plain object');
    return toCamelCase(await this.#session.request('PUT', `${this.#path}/push`, { body: toSnakeCase(options) }));
  }

  /** Reads the push settings and the state of the receiver. Resolves to null if the group does not push. */
  async pushInfo(): Promise<PushInfo | null> {
    try {
      return toCamelCase(await this.#session.request('GET', `${this.#path}/push`));
    } catch (error) {
      if (error instanceof PhxQueueError && error.code === 'not_found') return null;
      throw error;
    }
  }

  /** Ends the push and forgets its secret. The group keeps its messages, and workers can receive them. */
  async stopPush(): Promise<void> {
    await this.#session.request('DELETE', `${this.#path}/push`);
  }

  /** Deletes the group with its leases and dead letters. */
  async delete(): Promise<void> {
    await this.#session.request('DELETE', this.#path);
  }
}
