import { argumentError } from './errors.js';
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
    // A filter whose variable is unset by mistake must not discard the messages of everybody.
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

  /** Deletes the group with its leases and dead letters. */
  async delete(): Promise<void> {
    await this.#session.request('DELETE', this.#path);
  }
}
