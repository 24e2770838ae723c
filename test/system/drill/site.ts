/** What successive drills share, because it is slow to start: PostgreSQL and the processes of the shop's programs. */
import pg from 'pg';
import { buildGo, HAS_GO } from '../../../harness/go.js';
import { POSTGRES, PostgresServer } from '../../../harness/postgres.js';
import { HAS_PYTHON } from '../../../harness/python.js';
import { outbox } from '../../../src/ts/postgres.js';
import { RESET_TABLES, SERVER_SETTINGS } from './database.js';
import { GO_SERVICE, type Language, Service } from './services/service.js';

/** The programs that the drill needs and this machine lacks. */
export const MISSING_PROGRAMS: readonly string[] = [
  ...(POSTGRES === undefined ? ['PostgreSQL'] : []),
  ...(HAS_PYTHON ? [] : ['Python']),
  ...(HAS_GO ? [] : ['Go']),
];

/** Serves one drill at a time. */
export class Site {
  readonly services: Readonly<Record<Language, Service>> = {
    node: new Service('node'),
    python: new Service('python'),
    go: new Service('go'),
  };
  readonly database: string;
  readonly pool: pg.Pool;
  readonly #postgres: PostgresServer;

  private constructor(postgres: PostgresServer) {
    this.#postgres = postgres;
    this.database = postgres.url();
    this.pool = new pg.Pool({ connectionString: this.database, max: 2 }).on('error', () => undefined);
  }

  static async start(): Promise<Site> {
    await buildGo(GO_SERVICE);
    return new Site(await PostgresServer.start(SERVER_SETTINGS));
  }

  /** Replaces the outbox, the inbox and the shop's own tables with empty ones, and clears the logs. */
  async reset(): Promise<void> {
    for (const { log } of Object.values(this.services)) log.length = 0;
    await this.pool.query(`drop schema if exists phxqueue cascade; ${RESET_TABLES}`);
    await outbox.install(this.pool);
  }

  async killServices(): Promise<void> {
    await Promise.all(Object.values(this.services).map((service) => service.kill()));
  }

  async close(): Promise<void> {
    await Promise.all([this.killServices(), this.pool.end()]);
    await this.#postgres.close();
  }
}
