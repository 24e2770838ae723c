import type { Session } from './session.js';
import type { GroupInfo, NewGroupSettings } from './settings.js';
import { formatInstant, pathOf, toCamelCase, toSnakeCase } from './wire.js';

/** Manages one group of a queue. Each group receives every message, and its workers share them. */
export class Group {
  readonly name: string;
  readonly #session: Session;
  readonly #path: string;

  /** @internal */
  constructor(session: Session, queue: string, name: string) {
    this.name = name;
    this.#session = session;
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

  /** Discards the messages that the group has not settled, except dead letters. Resolves to their number. */
  async purge(): Promise<number> {
    return (await this.#session.request<{ count: number }>('POST', `${this.#path}/purge`)).count;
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
