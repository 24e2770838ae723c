/** Saves and loads the rows of the schema `phxqueue` that a release wrote. */
import { join } from 'node:path';
import type pg from 'pg';
import { fixtureFolder } from '../names/releases.js';

/** The files with a release's `outbox.installSql`, with its `RecordedRows`, and with a backup from before those. */
export function postgresFiles(version: string): Record<'schema' | 'rows' | 'backup', string> {
  const folder = fixtureFolder(version);
  return {
    schema: join(folder, 'postgres_schema.sql'),
    rows: join(folder, 'postgres_rows.json'),
    backup: join(folder, 'postgres_cluster.backup'),
  };
}

/** The names of all recorded queues begin with this. */
export const PREFIX = 'fixture';

/** The contents of a database. */
export interface RecordedRows {
  readonly written_at: string;
  /** The value of `phxqueue.epoch()`, which differs in every other database. */
  readonly epoch: string;
  /** The rows of each table, with each value as text. */
  readonly tables: Record<string, Record<string, string | null>[]>;
  /** The last value of each sequence that has been used. */
  readonly sequences: Record<string, string>;
}

/** The columns that an insert can set, by table. The installation itself fills `version`. */
async function columnsOf(pool: pg.Pool): Promise<Map<string, string[]>> {
  const { rows } = await pool.query<{ name: string; columns: string[] }>(`
    select table_name::text as name, array_agg(column_name::text order by ordinal_position) as columns
    from information_schema.columns join information_schema.tables using (table_schema, table_name)
    where table_schema = 'phxqueue' and table_type = 'BASE TABLE' and table_name <> 'version' and is_generated = 'NEVER'
    group by 1 order by 1`);
  return new Map(rows.map(({ name, columns }) => [name, columns]));
}

/** Reads all rows and sequences. */
export async function saveRows(pool: pg.Pool): Promise<RecordedRows> {
  const tables: RecordedRows['tables'] = {};
  for (const [table, columns] of await columnsOf(pool))
    tables[table] = (await pool.query(`select ${columns.map((name) => `${name}::text`)} from phxqueue.${table}`)).rows;
  const { rows } = await pool.query(`select now()::text as written_at, phxqueue.epoch() as epoch,
    json_object_agg(sequencename, last_value::text) as sequences
    from pg_sequences where schemaname = 'phxqueue' and last_value is not null`);
  return { ...rows[0], tables };
}

/** Fills the release's empty schema, as if that release had just written the rows to this database. */
export async function loadRows(pool: pg.Pool, recorded: RecordedRows): Promise<void> {
  const { epoch } = (await pool.query('select phxqueue.epoch()')).rows[0];
  for (const [table, rows] of Object.entries(recorded.tables)) {
    for (const row of rows) {
      const columns = Object.keys(row);
      const age = `(now() - '${recorded.written_at}')`;
      const values = columns.map((name, at) => `$${at + 1}${name.endsWith('_at') ? `::timestamptz + ${age}` : ''}`);
      await pool.query(
        `insert into phxqueue.${table} (${columns}) overriding system value values (${values})`,
        Object.values(row).map((value) => (value === recorded.epoch ? epoch : value)),
      );
    }
  }
  for (const [name, value] of Object.entries(recorded.sequences))
    await pool.query('select setval($1, $2)', [`phxqueue.${name}`, value]);
}
