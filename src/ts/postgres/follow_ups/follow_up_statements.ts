/** The workers' statements on the table of follow-ups. A source belongs to one cluster, so its rows need no other filter. */
import { literalOf } from '../connections.js';
import { NEW_SOURCE } from '../schema/follow_up_functions.js';
import { CHUNK_ROWS_MAX } from '../schema/relay_functions.js';

const UNSENT = 'queue = $1 and not is_sent and source = $2 and sequence is not null';
/** Marks the rows of a source as sent, up to a number. */
export const CONFIRM: string = `update phxqueue.follow_ups set is_sent = true, expires_at = greatest(expires_at, now() + interval '1 h')
  where ${UNSENT} and sequence < $3`;
/** For a source that the queue will never know, because some of its rows went to an older queue of that name. */
export const CHANGE_SOURCE: string = `update phxqueue.follow_ups
  set source = (select ${NEW_SOURCE} || coalesce(substring($2::text, '@.*'), '')) where ${UNSENT} and exists (
  select from phxqueue.follow_ups where queue = $1 and is_sent and source = $2 and created_at <= $3)`;
/** The rows keep their numbers, so that a partition that has not gone back discards those that it has. */
export const REWIND: string = `update phxqueue.follow_ups set is_sent = false where id = any(array(
    select id from phxqueue.follow_ups where queue = $1 and is_sent and source = $2 and sequence > $3 and created_at > $4
    order by sequence desc limit ${CHUNK_ROWS_MAX} for update))
  returning 1`;

/** The statements that name a cluster. */
export type Statements = Readonly<
  Record<'insert' | 'next_batch' | 'sent_of_row' | 'last_sent' | 'unsent' | 'set_aside' | 'delete_old', string>
>;

/** A row of `phxqueue.clusters`. */
export interface Cluster {
  readonly number: number;
  readonly id: string;
}

/** Returns the statements for a cluster, or without one for the schema of release 0.4.0. */
export function statementsFor(row: Cluster | undefined): Statements {
  const cluster = row?.number;
  // The receipts of a pub from the configuration files may have 0 in place of the cluster's id.
  const suffix = row === undefined || row.id === '0' ? '' : `@${row.id}`;
  const ifNumbered = (sql: string): string => (cluster === undefined ? '' : sql);
  const is_own = ifNumbered(`cluster = ${cluster}`) || 'true';
  const [column, value, origin] = [', cluster', `, ${cluster}`, ', cluster, from_queue'].map(ifNumbered);
  const lastSent = (condition: string): string => `select from_queue, queue, source, sequence, created_at
    from phxqueue.follow_ups where is_sent and ${is_own} and ${condition} order by source desc, sequence desc limit 1`;
  return {
    // The messages are passed as texts, because PostgreSQL cannot take JSON apart that has the character NUL.
    insert: `insert into phxqueue.follow_ups (message_id, from_queue, group_name, expires_at, queue, message${column})
      select $1, $2, $3, now() + $4 * interval '1 ms', queue, message::json${value}
      from unnest($5::text[], $6::text[]) with ordinality as given(queue, message, place) order by place`,
    next_batch: `select phxqueue.next_follow_ups($1, $2${ifNumbered(`${value}, ${literalOf(suffix)}`)}) as batch`,
    sent_of_row: `select queue, source, max(sequence) as sequence, array_agg(id) as ids from phxqueue.follow_ups
      where message_id = $1 and from_queue = $2 and group_name = $3 and is_sent and ${is_own} group by queue, source`,
    // The last sent row of each source, with one index scan for each.
    last_sent: `with recursive last as (
        select f.* from unnest($1::text[]) as given(name), lateral (${lastSent('from_queue = name')}) f
        union all
        select f.* from last, lateral (${lastSent('from_queue = last.from_queue and source < last.source')}) f
      ) select * from last`,
    unsent: `select queue, min(from_queue) as from_queue from phxqueue.follow_ups
      where not is_sent and from_queue = any($1) and ${is_own} group by queue`,
    set_aside: `with taken as (delete from phxqueue.follow_ups where ${UNSENT} and sequence = $3 returning *)
      insert into phxqueue.failed (id, queue, message, created_at, code, error${origin})
      select 0, queue, message, created_at, $4, $5${origin} from taken`,
    // Returns the sources whose last rows it has deleted. The workers of another cluster get a day to delete theirs.
    delete_old: `with gone as (
        delete from phxqueue.follow_ups where id = any(array(
          select id from phxqueue.follow_ups
          where is_sent and expires_at < now() and (${is_own} or expires_at < now() - interval '1 day')
          order by expires_at limit $1 for update skip locked))
        returning id, queue, source, sequence${column}
      ), sources as (select queue, source, max(sequence) as last from gone where ${is_own} group by queue, source)
      select queue, source from sources s
      where source is distinct from (select source from phxqueue.follow_ups
          where queue = s.queue and is_sent and ${is_own} and sequence > s.last order by sequence limit 1)
        and source is distinct from (select source from phxqueue.follow_ups
          where queue = s.queue and is_sent and ${is_own} and sequence < s.last and id not in (select id from gone)
          order by sequence desc limit 1)
        and not exists (select from phxqueue.follow_ups where queue = s.queue and not is_sent and source = s.source)`,
  };
}
