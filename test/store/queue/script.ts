/** Drives one partition by the names of its messages, and writes down every command, its result and the new states. */
import { readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import type { QueueSettings } from '../../../src/ts/protocol/messages.js';
import { SettleAction } from '../../../src/ts/protocol/queues/methods.js';
import { statusesOf } from '../../../src/ts/store/features/results/state/status.js';
import { type Leased, type Message, TestQueue } from '../named/replicated/leases/fixture.js';

const SETTINGS = {
  lease_ms: 10_000,
  max_attempts: 3,
  backoff_min_ms: 1_000,
  backoff_max_ms: 1_000,
  history_ms: 60_000,
};
const COMMAND_COLUMNS = 44;

/** A message is named by its body, and a lease by that name and its number among the message's leases, such as `a#2`. */
export class Script {
  readonly #queue: TestQueue;
  readonly #lines: string[];
  readonly #ids = new Map<string, number>();
  readonly #leases = new Map<string, Leased>();
  readonly #states = new Map<string, string>();

  constructor(settings: Partial<QueueSettings> = {}) {
    const all = { ...SETTINGS, ...settings };
    this.#queue = new TestQueue(all);
    this.#lines = [
      `settings: ${Object.entries(all)
        .map(([name, value]) => `${name}=${value}`)
        .join(' ')}`,
    ];
  }

  say(text: string): void {
    this.#lines.push('', `# ${text}`);
  }

  send(body: string, options: Omit<Message, 'body'> = {}): void {
    const { ids, duplicates } = this.#queue.send([{ body, ...options }]);
    if (!duplicates[0]) this.#ids.set(body, ids[0] ?? 0);
    this.#note(`send ${body}${describe(options)}`, duplicates[0] ? 'duplicate' : 'stored');
  }

  receive(options: { max?: number; per_key?: number; request_id?: string } = {}): void {
    const names = this.#queue.receive(options).map((leased) => {
      const earlier = [...this.#leases].filter(([, { id }]) => id === leased.id);
      const name =
        earlier.find(([, { lease }]) => lease === leased.lease)?.[0] ?? `${leased.body}#${earlier.length + 1}`;
      this.#leases.set(name, leased);
      return name;
    });
    this.#note(`receive${describe(options)}`, names.join(' ') || 'nothing');
  }

  ack(lease: string): void {
    this.#settled(`ack ${lease}`, this.#queue.ack(this.#lease(lease)));
  }

  nack(lease: string, options: { dead?: boolean } = {}): void {
    this.#settled(`nack ${lease}${describe(options)}`, this.#queue.nack(this.#lease(lease), options));
  }

  extend(lease: string): void {
    this.#settled(`extend ${lease}`, this.#queue.extend(this.#lease(lease)));
  }

  release(lease: string, options: { duration_ms?: number } = {}): void {
    const applied = this.#queue.settle(this.#lease(lease), { action: SettleAction.RELEASE, ...options });
    this.#settled(`release ${lease}${describe(options)}`, applied);
  }

  /** Advances the clocks, and applies a tick. */
  pass(ms: number): void {
    this.#queue.tick(ms);
    this.#note(`${ms} ms pass`, '');
  }

  abort(name: string): void {
    this.#note(`abort ${name}`, `count ${this.#queue.apply('abort', { id: this.#ids.get(name) })}`);
  }

  removeDeadLetter(name: string, action: 'redrive' | 'drop'): void {
    const count = this.#queue.apply('dead_letters', { ids: [this.#ids.get(name) ?? 0], redrive: action === 'redrive' });
    this.#note(`${action} ${name}`, `count ${count}`);
  }

  purge(): void {
    this.#note('purge', `count ${this.#queue.apply('purge', {})}`);
  }

  replay(): void {
    this.#note('replay', `count ${this.#queue.apply('replay', { since_ms: 0 })}`);
  }

  /** Compares the trace with the stored one. With PHXQUEUE_REWRITE=1 it overwrites that first. */
  compare(t: ExecutionContext, name: string): void {
    const path = resolve('test/store/queue/traces', `${name}.txt`);
    if (process.env['PHXQUEUE_REWRITE'] === '1') writeFileSync(path, `${this.#lines.join('\n')}\n`);
    t.deepEqual(this.#lines, readFileSync(path, 'utf8').trimEnd().split('\n'));
  }

  #lease(name: string): Leased[] {
    const leased = this.#leases.get(name);
    if (leased === undefined) throw new Error(`no receive has returned ${name}`);
    return [leased];
  }

  #settled(command: string, [is_applied]: boolean[]): void {
    this.#note(command, is_applied ? 'ok' : 'refused');
  }

  /** Writes a command and its result, and below it each message whose state has changed. */
  #note(command: string, result: string): void {
    this.#lines.push(result === '' ? command : `${command.padEnd(COMMAND_COLUMNS)} -> ${result}`);
    for (const [name, id] of this.#ids) {
      const state = this.#stateOf(id);
      if (state !== this.#states.get(name)) this.#lines.push(`    ${name}: ${state}`);
      this.#states.set(name, state);
    }
  }

  #stateOf(id: number): string {
    const status = statusesOf(this.#queue.partition, id, this.#queue)[0]?.status;
    if (status === undefined) return 'gone';
    const { state, outcome, waiting_for, ref, blocks_key, abort_requested } = status;
    return [
      state === 'settled' ? outcome : state.replace('_', ' '),
      waiting_for && `waits for ${waiting_for.replace('_', ' ')}`,
      ref.attempts > 0 && `attempts ${ref.attempts}`,
      blocks_key && 'blocks its key',
      abort_requested && 'abort requested',
    ]
      .filter(Boolean)
      .join(', ');
  }
}

function describe(options: object): string {
  return Object.entries(options)
    .map(([name, value]) => ` ${name}=${value}`)
    .join('');
}
