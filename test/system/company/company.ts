/** The company as its operator sees it, with the procedures of the manual that several stages need. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import type { S3Server } from '../../../harness/s3_server.js';
import { type Client, connect } from '../../../src/ts/client.js';
import { skipWaits } from '../../../src/ts/testing.js';
import { until } from '../../support/waiting.js';
import type { Customers } from './customers.js';
import type { Records } from './judge.js';
import type { Providers } from './providers.js';
import { APPLICATIONS, type Release, type Site } from './site.js';

/** The length of a billing period, which stands for a month. It divides a minute. */
export const PERIOD_S = 15;
export const QUEUES = ['orders', 'ledger', 'mails', 'invoices', 'billing-runs'];
const POLL_MS = 100;
/** The default, whose backoffs add up to about eleven hours. */
const ATTEMPTS = 25;

/** The addresses of one node. Its name is that of its certificate. */
export interface Machine {
  readonly name: string;
  readonly listen: string;
  readonly self: string;
}

/** What exists before the story begins. */
export interface Surroundings {
  readonly site: Site;
  readonly providers: Providers;
  readonly customers: Customers;
  readonly database: pg.Pool;
  readonly bucket: S3Server;
  readonly machines: readonly [Machine, Machine, Machine];
  readonly previous: Release;
  readonly current: Release;
}

/** The state of the story. */
export class Company {
  readonly world: Surroundings;
  /** The release of the nodes and of the operator's commands. */
  release: Release;
  orders_file = 'orders_v0.mjs';
  recipient = '';
  first_period = '';
  readonly history_lost: string[] = [];
  #client: Client | undefined;

  constructor(world: Surroundings) {
    this.world = world;
    this.release = world.previous;
  }

  get destination(): string {
    return this.world.bucket.url('phxqueue');
  }

  /** A client with the admin key, which stands for the console. It needs the upgraded cluster. */
  async client(): Promise<Client> {
    const { site, machines } = this.world;
    const tls = { ca: readFileSync(join(site.folder, 'certs/ca.crt')) };
    this.#client ??= await connect(`https://${machines[0].listen}`, { apiKey: site.keys.get('admin'), tls });
    return this.#client;
  }

  async close(): Promise<void> {
    await this.#client?.close();
  }

  phxqueue(command: string): Promise<string> {
    return this.world.site.phxqueue(this.release, command);
  }

  /** Starts a node, and does not wait until it is ready. */
  serve({ name, listen }: Machine, flags: string): void {
    const tls = `--tls-cert certs/${name}.crt --tls-key certs/${name}.key`;
    this.world.site.service(name, this.release, `serve --listen ${listen} --require-keys ${tls} ${flags}`);
  }

  async ready(...machines: Machine[]): Promise<void> {
    for (const { name, listen } of machines) await this.world.site.ready(name, `https://${listen}`);
  }

  async healthy(): Promise<void> {
    const isHealthy = async () => (await this.world.site.attempt(this.release, 'cluster status')).status === 0;
    await until('the cluster is healthy', isHealthy, 1_000);
  }

  async deployAll(): Promise<void> {
    await Promise.all(APPLICATIONS.map((name) => this.world.site.deploy(name, this.release, this.orders_file)));
  }

  /** Starts the backup follower again, and resolves once its series can be restored. */
  async follow(): Promise<void> {
    const { site, bucket } = this.world;
    await site.stop('follower');
    const command = `backup follow ${this.destination} --recipient ${this.recipient}`;
    const run = site.service('follower', this.release, command, 'backup', bucket.env('follower'));
    await until('the series is restorable', () => (run.stdout + run.stderr).includes('restorable'));
  }

  /** Resolves once the bucket has a mark after the present moment. */
  async backedUp(): Promise<void> {
    const now = new Date().toISOString();
    const hasMark = async (): Promise<boolean> => {
      const { site, bucket } = this.world;
      const list = await site.phxqueue(this.release, `backup list ${this.destination}`, bucket.env('reader'));
      return list.match(/\d{4}-\d\d-\d\dT[\d:.]+Z/g)?.some((time) => time > now) ?? false;
    };
    await until('the backup has a new mark', hasMark, 1_000);
  }

  async restore(flags: string): Promise<void> {
    const command = `backup restore ${this.destination} --identity identity.txt ${flags}`;
    await this.world.site.phxqueue(this.release, command, this.world.bucket.env('reader'));
  }

  /** Ends the hold of a restored cluster, and backs it up. */
  async resume(): Promise<void> {
    await this.world.site.check(this.release, 'cluster reconcile');
    await this.phxqueue('backup resume');
    await this.follow();
  }

  /** Resolves once the providers have taken an action for each subject. */
  async done(action: Parameters<Providers['has']>[0], ...subjects: string[]): Promise<void> {
    await until(`${action} ${subjects}`, () => subjects.every((subject) => this.world.providers.has(action, subject)));
  }

  /** Resolves once the relay has taken every row of the outbox. */
  async relayed(): Promise<void> {
    const isEmpty = async () => (await this.world.database.query('select from phxqueue.outbox')).rowCount === 0;
    await until('the outbox is empty', isEmpty, POLL_MS);
  }

  async counts(queue: string) {
    return (await this.client()).queue(queue).group().info();
  }

  /** Skips the backoffs of a queue until it has a dead letter, and one for each of the given orders or accounts. */
  async exhaust(name: string, ...subjects: string[]): Promise<void> {
    const queue = (await this.client()).queue<{ id?: string; account?: string } | null>(name);
    const dead = new Map<string | undefined, number>();
    const hasDead = async (): Promise<boolean> => {
      await skipWaits(queue);
      for await (const { body, attempts } of queue.deadLetters()) dead.set(body?.id ?? body?.account, attempts);
      return dead.size > 0 && subjects.every((subject) => dead.has(subject));
    };
    await until(`${name} has its dead letters`, hasDead, POLL_MS);
    for (const attempts of dead.values())
      if (attempts !== ATTEMPTS) this.world.site.findings.push(`${name} has a dead letter after ${attempts} attempts`);
  }

  /** Brings the providers back, lets the last backoffs pass, and redrives the dead letters. */
  async endOutage(): Promise<void> {
    this.world.providers.down.clear();
    for (const queue of QUEUES) {
      await until(`${queue} has no attempt running`, async () => (await this.counts(queue)).inFlight === 0, POLL_MS);
      await skipWaits((await this.client()).queue(queue));
      if (((await this.counts(queue)).dead ?? 0) > 0) await this.phxqueue(`dead-letters redrive ${queue} --all`);
    }
  }

  /** Reads the company's records. The periods reach to the last one that a provider has heard of. */
  async records(): Promise<Records> {
    const { database, providers } = this.world;
    const select = async (sql: string) => (await database.query(sql)).rows;
    const orders = await select(`
      select id, cents, array_agg(answer) as answers from orders join answers on order_id = id group by id order by id`);
    const accounts = await select('select account, count(*)::integer from entries group by account');
    const heard = providers.ledger.flatMap(({ subject }) => subject.split(' ')[1] ?? []).map(Date.parse);
    const periods: string[] = [];
    for (let time = Date.parse(this.first_period); time <= Math.max(...heard); time += PERIOD_S * 1_000)
      periods.push(new Date(time).toISOString());
    return {
      orders,
      entries: Object.fromEntries(accounts.map(({ account, count }) => [account, count])),
      subscribers: (await select('select * from subscribers')).map(({ name, joined_at, left_at }) => ({
        name,
        joined_at: joined_at.toISOString(),
        left_at: left_at?.toISOString(),
      })),
      periods,
      history_lost: this.history_lost,
    };
  }
}
