/**
 * The relay's steps in the database. Each is one statement, so it works behind a transaction pooler, and can commit
 * without the relay. docs/internals/outbox.md explains why they send each row once.
 */

/** The first key of our advisory locks: "phxq" in ASCII. */
export const LOCK_CLASS = 0x70687871;
/** A relay that has not renewed its lease for this long may be replaced. */
export const RELAY_LEASE_MS = 5_000;
/** The most rows that one statement deletes or moves. */
export const CHUNK_ROWS_MAX = 5_000;
/** A batch ends before the row that would take its JSON beyond this size, but has at least one row. */
export const BATCH_JSON_BYTES_MAX = 4 * 1024 * 1024;

/** The tables grow and shrink faster than their statistics follow, and a cached plan must suit every size. */
export const BY_INDEX = 'set enable_seqscan = off set enable_bitmapscan = off set jit = off';

/** The SQL that creates or replaces the function that numbers rows. */
export const NEXT_BATCH_FUNCTION: string = `
-- Returns the next rows to send, and numbers new rows only if every numbered row is sent. It continues a source only
-- in the source's epoch, and only from the number that the relay knows. Otherwise it starts a new source.
create or replace function phxqueue.next_batch(relay_id uuid, name text, known_source text, known_through bigint, rows_max integer)
returns json language plpgsql ${BY_INDEX} as $$
declare
  s phxqueue.sources;
  may_number boolean := false;
  moved bigint;
begin
  if exists (select from phxqueue.outbox where queue = name) then
    perform from phxqueue.relay where holder = relay_id for update;
    may_number := found;
  end if;
  select * into s from phxqueue.sources x where queue = name and sent_through < numbered_through
    and (select max(sequence) from phxqueue.sent where source = x.number) > sent_through
  order by number limit 1;
  if not found and not may_number then return null; end if;
  -- The cluster must never see a number that a crash of the database can take back.
  if current_setting('synchronous_commit') = 'off' then set local synchronous_commit = local; end if;
  if s.number is not null then
    -- An interrupted commit is visible before a synchronous standby has it. The commit of this write waits for both.
    update phxqueue.sources set numbered_through = numbered_through where number = s.number;
  else
    select * into s from phxqueue.sources where queue = name order by number desc limit 1;
    if (s.id, s.numbered_through, s.epoch) is distinct from (known_source, known_through, phxqueue.epoch()) then
      insert into phxqueue.sources (queue, epoch) values (name, phxqueue.epoch()) returning * into s;
    end if;
    with head as (
      select place, bytes, sum(bytes) over (order by id) as total
      from (select ctid as place, id, bytes from phxqueue.outbox where queue = name order by id limit rows_max) oldest
    ), taken as (
      delete from phxqueue.outbox
      where ctid = any(array(select place from head where total <= greatest(bytes, ${BATCH_JSON_BYTES_MAX}))) returning *
    )
    insert into phxqueue.sent (source, sequence, id, queue, message, bytes, created_at)
    select s.number, s.numbered_through + row_number() over (order by id), id, queue, message, bytes, created_at from taken;
    get diagnostics moved = row_count;
    update phxqueue.sources set numbered_through = numbered_through + moved where number = s.number returning * into s;
  end if;
  -- The numbers of one request are consecutive, so a batch ends at a row that was set aside.
  return (
    select json_build_object('source', s.number, 'id', s.id, 'previous', s.sent_through, 'first', min(sequence),
      'numbered_through', case when moved is not null then s.numbered_through end,
      'messages', json_agg(message order by sequence))
    from (
      select *, sum(bytes) over w as total, sequence - first_value(sequence) over w + 1 - row_number() over w as skipped
      from (select * from phxqueue.sent where source = s.number and sequence > s.sent_through
        order by sequence limit rows_max) unsent
      window w as (order by sequence)
    ) head where skipped = 0 and total <= greatest(bytes, ${BATCH_JSON_BYTES_MAX}) having count(*) > 0);
end $$;
`;

/** The SQL that creates or replaces the function for the relay's lease. It runs `afterwards` before it returns. */
export function leaseFunction(afterwards = ''): string {
  return `
-- Takes or renews the lease of the active relay. It also takes a lease that was renewed by a clock far ahead.
create or replace function phxqueue.hold_lease(relay_id uuid) returns boolean language plpgsql as $$
begin
  set local synchronous_commit = off;
  update phxqueue.relay set holder = relay_id, renewed_at = clock_timestamp()
  where holder = relay_id or abs(extract(epoch from clock_timestamp() - renewed_at)) * 1000 > ${RELAY_LEASE_MS};
  if not found and not exists (select from phxqueue.relay) then
    insert into phxqueue.relay (holder, renewed_at) values (relay_id, clock_timestamp()) on conflict do nothing;
  end if;${afterwards}
  return found;
end $$;
`;
}

/** The SQL that creates the functions. */
export const RELAY_FUNCTIONS: string = `${leaseFunction()}
-- Lists the queues that have new rows, with one index lookup for each.
create function phxqueue.waiting_queues() returns setof text language plpgsql ${BY_INDEX} as $$
declare name text := '';
begin
  loop
    select queue into name from phxqueue.outbox where queue > name order by queue limit 1;
    exit when not found;
    return next name;
  end loop;
end $$;

-- Changes with every restart, failover and restore, after which this database may be older than the cluster knows it.
create function phxqueue.epoch() returns text language sql stable as $$
  select concat_ws('/', extract(epoch from pg_postmaster_start_time()), oid, pg_relation_filenode('phxqueue.sources'))
  from pg_database where datname = current_database()
$$;
${NEXT_BATCH_FUNCTION}
-- Records that the cluster has stored a batch. If a crash undoes this, the cluster recognizes the repetition.
create function phxqueue.confirm(source_number integer, previous bigint, through bigint)
returns void language plpgsql ${BY_INDEX} as $$
begin
  set local synchronous_commit = off;
  update phxqueue.sources set sent_through = through where number = source_number and sent_through = previous;
  -- The time for which a row is kept must not pass during an outage.
  update phxqueue.sent set sent_at = now()
  where source = source_number and sequence > previous and sequence <= through and sent_at < now() - interval '10 s';
end $$;

-- Makes the rows after a number unsent again. It records and returns the problem if some of them have been deleted.
create function phxqueue.rewind(source_number integer, through bigint) returns text language sql as $$
  with s as (update phxqueue.sources set sent_through = least(sent_through, through) where number = source_number returning *)
  insert into phxqueue.failed (id, queue, created_at, code, error)
  select 0, queue, now(), 'no_longer_kept', format(
    'queue "%s" lacks up to %s messages that it had confirmed%s, and the outbox has already deleted their rows',
    queue, deleted_through - through, case when through = 0 then ', and perhaps earlier ones' end)
  from s where deleted_through > through returning error
$$;

-- Sets one numbered row aside.
create function phxqueue.fail_row(source_number integer, row_sequence bigint, code text, error text)
returns void language sql as $$
  with taken as (delete from phxqueue.sent where source = source_number and sequence = row_sequence returning *)
  insert into phxqueue.failed (id, queue, message, created_at, code, error)
  select id, queue, message, created_at, code, error from taken
$$;

-- Sets some of the unsent rows of a queue aside, and returns their number. Numbered rows keep their numbers while
-- the queue exists, because it may have stored them.
create function phxqueue.fail_queue(name text, code text, error text) returns bigint language sql ${BY_INDEX} as $$
  with numbered as (
    delete from phxqueue.sent where ctid = any(array(
      select r.ctid from phxqueue.sources s join phxqueue.sent r on r.source = s.number and r.sequence > s.sent_through
      where s.queue = name and code = 'queue_not_found' limit ${CHUNK_ROWS_MAX}))
    returning id, queue, message, created_at
  ), fresh as (
    delete from phxqueue.outbox
    where ctid = any(array(select ctid from phxqueue.outbox where queue = name limit ${CHUNK_ROWS_MAX}))
    returning id, queue, message, created_at
  ), moved as (
    insert into phxqueue.failed (id, queue, message, created_at, code, error)
    select *, code, error from (select * from numbered union all select * from fresh) taken returning 1
  )
  select count(*) from moved
$$;

-- Deletes some of the sent rows of a queue that are older than keep_ms, and returns whether more may be left.
create function phxqueue.delete_sent(name text, keep_ms bigint) returns boolean language plpgsql ${BY_INDEX} as $$
declare
  cutoff timestamptz := now() - keep_ms * interval '1 ms';
  s phxqueue.sources;
  through bigint;
begin
  for s in select * from phxqueue.sources where queue = name order by number loop
    continue when (select sent_at from phxqueue.sent where source = s.number order by sequence limit 1) >= cutoff;
    with gone as (
      delete from phxqueue.sent where sent_at < cutoff and ctid = any(array(
        select ctid from phxqueue.sent where source = s.number and sequence <= s.sent_through
        order by sequence limit ${CHUNK_ROWS_MAX}))
      returning sequence
    )
    select max(sequence) into through from gone;
    continue when through is null;
    update phxqueue.sources set deleted_through = greatest(deleted_through, through) where number = s.number;
    if through - s.deleted_through >= ${CHUNK_ROWS_MAX} then return true; end if;
  end loop;
  return false;
end $$;

-- Deletes the sources of a queue that have no rows left, and returns their ids. While the queue exists, two stay: the
-- newest, and the newest that has deleted rows, whose mark reveals a restore of the cluster to before those rows.
create function phxqueue.delete_sources(name text, has_queue boolean) returns setof text language sql ${BY_INDEX} as $$
  delete from phxqueue.sources s
  where queue = name and (select max(sequence) from phxqueue.sent where source = s.number) is null
    and (not has_queue or exists (
      select from phxqueue.sources later
      where later.queue = name and later.number > s.number and (later.deleted_through > 0 or s.deleted_through = 0)))
  returning id
$$;
`;

/** The SQL that creates the functions for a database in another encoding, which can hold bytes that UTF-8 cannot. */
export const ENCODING_FUNCTIONS: string = `
create function phxqueue.is_utf8(value text) returns boolean language plpgsql stable as $$
begin
  perform convert_to(value, 'UTF8');
  return true;
exception when character_not_in_repertoire or untranslatable_character then return false;
end $$;

-- Sets those of a queue's next rows aside that cannot be converted. It returns one's error, or null if there are none.
create function phxqueue.fail_unreadable(name text) returns text language sql ${BY_INDEX} as $$
  with taken as (
    delete from phxqueue.outbox where ctid = any(array(
      select ctid from phxqueue.outbox where queue = name order by id limit ${CHUNK_ROWS_MAX}))
      and not phxqueue.is_utf8(message::text)
    returning *
  )
  insert into phxqueue.failed (id, queue, message, created_at, code, error)
  select id, queue, message, created_at, 'invalid_body', format('row %s cannot be converted to UTF-8', id) from taken
  returning error
$$;

grant execute on function phxqueue.is_utf8, phxqueue.fail_unreadable to public;
`;
