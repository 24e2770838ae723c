/** The shop's own tables in PostgreSQL, and the ways in which a commit to them goes wrong. */
import type pg from 'pg';
import { until } from '../../support/waiting.js';
import type { Entry } from './checker.js';

/** How the commit of a claim goes wrong. */
export type CommitTrouble = 'fails' | 'disconnects before it is stored' | 'disconnects after it is stored';

/** The server's settings. Its standby never connects, so a commit that asks for one is stored, but gets no answer. */
export const SERVER_SETTINGS = { fsync: 'off', synchronous_standby_names: 'absent', synchronous_commit: 'local' };

/** Replaces the shop's tables with empty ones. The trigger runs during the commit, and a rollback keeps its count. */
export const RESET_TABLES = `
drop schema if exists public cascade;
create schema public;
create table effects (effect text, subject text, key text);
create table undos (subject text, action_key text, created_at timestamptz default clock_timestamp());
create table commit_troubles (effect text, subject text, trouble text);
create sequence troubled_commits minvalue 0;
select nextval('troubled_commits');

create function disturb_commit() returns trigger language plpgsql as $$
declare
  due text := (select trouble from commit_troubles where (effect, subject) = (new.effect, new.subject));
begin
  if due is null then return null; end if;
  perform nextval('troubled_commits');
  case due
    when 'fails' then raise serialization_failure;
    when 'disconnects before it is stored' then perform pg_terminate_backend(pg_backend_pid()), pg_sleep(10);
    when 'disconnects after it is stored' then set local synchronous_commit = on;
  end case;
  return null;
end $$;

create constraint trigger disturb_commit after insert on effects initially deferred
for each row execute function disturb_commit()`;

/** Selects the effects as entries of a ledger. */
export const SELECT_LEDGER =
  'select effect, subject, (select count(*)::int from undos where action_key = key) as undos from effects';

const COUNT_TROUBLED = 'select last_value from troubled_commits';
const DISCONNECT_WAITING = "select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'";

/** Calls `cause`, and disturbs the commits of an entry until at least one of them has gone wrong. */
export async function disturbCommit(
  pool: pg.Pool,
  { effect, subject }: Entry,
  trouble: CommitTrouble,
  cause: () => Promise<void>,
): Promise<void> {
  const countTroubled = async (): Promise<string> => (await pool.query(COUNT_TROUBLED)).rows[0].last_value;
  const count_before = await countTroubled();
  await pool.query('insert into commit_troubles values ($1, $2, $3)', [effect, subject, trouble]);
  await cause();
  await until(`the commit of ${effect} for ${subject} ${trouble}`, async () =>
    trouble === 'disconnects after it is stored'
      ? (await pool.query(DISCONNECT_WAITING)).rowCount !== 0
      : (await countTroubled()) !== count_before,
  );
  await pool.query('delete from commit_troubles');
}
