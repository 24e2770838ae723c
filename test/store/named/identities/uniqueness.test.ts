/**
 * Random programs run on two clusters, and each piece of work must have exactly one key, which no other piece has. Nearly
 * all bodies are equal. The test names each piece by its descent, and carries that name where no identity looks: in a
 * header, or in the reason of a death.
 */
import test, { type ExecutionContext } from 'ava';
import type { OutgoingMessage } from '../../../../src/ts/store_client/queues/sending/sender.js';
import { Random } from '../../../support/random.js';
import { fc } from '../../../support/seeded.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { definitionOf } from '../schedules/fixture.js';
import { type Job, type KeyStore, outboxId, startKeys, withHeaders } from './fixture.js';

const GROUPS = ['billing', 'shipping'];
const STAGES = [
  ...GROUPS.map((group) => ({ queue: 'orders', group })),
  { queue: 'next', group: 'default' },
  { queue: 'last', group: 'default' },
];
const SOURCES = ['outbox-one', 'outbox-two', 'phxqueue-inbox-one', 'phxqueue-inbox-two'];
const RUN_EVERY_MS = 20_000;
const ACTIONS = [
  'send',
  'relay',
  'relay',
  'declare',
  'run',
  'replay',
  'renew',
  'redrive',
  'back up',
  'restore',
] as const;
type Action = (typeof ACTIONS)[number];

/** Finds a key with two pieces of work, and a piece with two keys. */
class Ledger {
  readonly problems: string[] = [];
  /** The kinds of work that have been seen again under another message id. */
  readonly repeated = new Set<string>();
  readonly #pieces = new Map<string, string>();
  readonly #firsts = new Map<string, { key: string; id: string }>();

  note(piece: string, { idempotency_key: key, inbox_id, queue, group, message }: Job): void {
    for (const each of [key, `${queue} ${group} ${inbox_id}`]) {
      const owner = this.#pieces.get(each) ?? piece;
      if (owner !== piece) this.problems.push(`${owner} and ${piece} share ${each}`);
      this.#pieces.set(each, owner);
    }
    const first = this.#firsts.get(piece) ?? { key, id: message.id };
    if (first.key !== key) this.problems.push(`${piece} has two keys`);
    if (first.id !== message.id) this.repeated.add(/(\w+):[^/]*$/.exec(piece)?.[1] ?? '');
    this.#firsts.set(piece, first);
  }
}

/** One cluster with its workers, relays and operator. */
class Shop {
  readonly #keys: KeyStore;
  readonly #name: string;
  readonly #random: Random;
  readonly #ledger: Ledger;
  readonly #rows: { source: string; sequence: number; message: OutgoingMessage }[] = [];
  /** How often each message that a group has had was redriven there. */
  #redrives = new Map<string, number>();
  #restore: (() => void) | undefined;
  #count = 0;

  constructor(t: ExecutionContext, number: number, seed: number, ledger: Ledger) {
    this.#keys = startKeys(t, number);
    this.#name = `cluster ${number}`;
    this.#random = new Random(seed);
    this.#ledger = ledger;
  }

  async run(actions: readonly Action[]): Promise<void> {
    for (const name of ['failed', 'next', 'last']) await this.#keys.create(name);
    await this.#keys.create('orders', { groups: GROUPS, dead_letter_queue: 'failed' });
    for (const action of actions) {
      await this.#act(action);
      await this.#work(action === 'redrive');
    }
  }

  async #act(action: Action): Promise<void> {
    const { client, run, clock, backUp, send, relay, replay, bringBack } = this.#keys;
    this.#count += 1;
    const number = this.#count;
    if (action === 'send') await send('orders', this.#named(`${this.#name}/direct:${number}`));
    else if (action === 'relay') await this.#relayRow(number);
    else if (action === 'declare') {
      await run(client.schedules.delete('orders', 'nightly')).catch(() => undefined);
      const message = { body: Buffer.from(this.#random.pick(['same', 'other'])), key: '' };
      await run(
        client.schedules.put('orders', 'nightly', definitionOf('nightly', { every_ms: RUN_EVERY_MS, message })),
      );
    } else if (action === 'run') await clock.advance(RUN_EVERY_MS);
    else if (action === 'replay' || action === 'renew')
      await replay('orders', this.#random.pick(GROUPS), action === 'renew');
    else if (action === 'redrive') await bringBack('orders', this.#random.pick(GROUPS));
    else if (action === 'back up') {
      const restore = backUp();
      const redrives = new Map(this.#redrives);
      this.#restore = () => {
        restore();
        this.#redrives = new Map(redrives);
      };
    } else if (this.#restore !== undefined) {
      this.#restore();
      for (const { source, sequence, message } of this.#rows) await relay('orders', source, sequence, message);
    }
  }

  /** Both databases, and both clusters, use the same numbers. */
  async #relayRow(number: number): Promise<void> {
    const source = this.#random.pick(SOURCES);
    const sequence = this.#rows.filter((row) => row.source === source).length + 1;
    const piece = `${this.#name}/row:${number}`;
    const has_own_id = source.startsWith('outbox-') && this.#random.chance(0.7);
    let message = withHeaders({ piece });
    if (has_own_id) message = withHeaders({ piece, 'outbox-id': outboxId(number) });
    else if (!source.startsWith('outbox-')) message = this.#named(piece);
    this.#rows.push({ source, sequence, message });
    await this.#keys.relay('orders', source, sequence, message);
  }

  /** A message whose sender has copied the header of the latest outbox row. */
  #named(piece: string): OutgoingMessage {
    const row = this.#rows.findLast(({ source }) => source.startsWith('outbox-'));
    const copied = row?.message.headers?.find(({ name }) => name === 'outbox-id')?.value;
    return withHeaders({ piece, 'outbox-id': copied ? Buffer.from(copied).toString() : outboxId(0) });
  }

  async #work(follows_redrive: boolean): Promise<void> {
    const { takeAll, release } = this.#keys;
    const handled = new Set<string>();
    for (const { queue, group } of STAGES) {
      for (let jobs = await takeAll(queue, group); jobs.length > 0; jobs = await takeAll(queue, group)) {
        for (const job of jobs) {
          const at = `${job.message.id} ${group}`;
          const earlier = this.#redrives.get(at);
          const redrives = earlier === undefined ? 0 : earlier + Number(follows_redrive && !handled.has(at));
          this.#redrives.set(at, redrives);
          handled.add(at);
          await this.#handle(job, redrives);
        }
      }
    }
    for (const copy of await takeAll('failed')) {
      this.#ledger.note(copy.message.origin?.reason ?? '', copy);
      await release(copy);
    }
  }

  async #handle(job: Job, redrives: number): Promise<void> {
    const { ack, kill, spawn, continueAsNew } = this.#keys;
    const work = `${this.#nameOf(job)} in ${job.group} renewed ${job.message.renewal}`;
    const piece = `${work} continued ${job.continuations}`;
    this.#ledger.note(piece, job);
    if (job.queue === 'last') return ack(job);
    const target = job.queue === 'orders' ? 'next' : 'last';
    const count = job.queue === 'orders' ? 2 : 1;
    const some = (kind: string) => Array.from({ length: count }, (_, at) => this.#named(`${piece}/${kind}:${at}`));
    if (this.#random.chance(0.4)) await spawn(job, target, ...some('child'));
    if (job.continuations < 2 && this.#random.chance(0.2)) await continueAsNew(job, target, ...some('continued'));
    else if (job.queue === 'orders' && this.#random.chance(0.4)) await kill(job, `${work}/death:${redrives}`);
    else await ack(job, target, ...some('acknowledged'));
  }

  #nameOf({ message: { headers, body } }: Job): string {
    const text = (wanted: string) => Buffer.from(headers.find(({ name }) => name === wanted)?.value ?? '').toString();
    return text('piece') || `${this.#name}/run:${Date.parse(text('scheduled-for'))} with ${Buffer.from(body)}`;
  }
}

test('no two pieces of work share a key or an inbox id, and no piece has two keys', async (t) => {
  const repeated = new Set<string>();
  const programs = fc.array(fc.constantFrom(...ACTIONS), { minLength: 15, maxLength: 20 });
  const property = fc.asyncProperty(programs, fc.nat(), async (actions, seed) => {
    const ledger = new Ledger();
    // The same seed makes the second cluster repeat all that the first one does.
    for (const number of [0, 1]) await new Shop(t, number, seed, ledger).run(['declare', 'back up', ...actions]);
    for (const kind of ledger.repeated) repeated.add(kind);
    if (ledger.problems.length > 0) throw new Error(ledger.problems[0]);
  });
  await fc.assert(property, { numRuns: IS_SOAK ? 100 : 6, endOnFailure: true, includeErrorInReport: true });
  t.deepEqual([...repeated].sort(), ['acknowledged', 'child', 'continued', 'death', 'row', 'run']);
});
