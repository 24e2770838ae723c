/**
 * The SQL function through which a row that the work of a claim sends inherits from the claimed message. The cluster never
 * learns which message has sent such a row, so this repeats the rule of store/delivery/forwarding/inheritance.ts.
 */
import { restoreEscapes } from './control_functions.js';

const INHERITED_FIELDS = `json_strip_nulls(json_build_object(
    'priority', case when given.priority is null then inherited -> 'priority' end,
    'tenant', case when coalesce(given.tenant, given.key, given.dedup_id) is null then inherited -> 'tenant' end))`;

/** The SQL that creates the function. `record_claim` sets `phxqueue.inherited`, which ends with its transaction. */
export const INHERITANCE_FUNCTION: string = `
-- Adds to a message the priority of the transaction's claimed message, and its tenant unless that would change the scope
-- of a key or a dedup_id. The message's own fields win.
create or replace function phxqueue.with_inherited(message json) returns json language plpgsql stable as $$
declare
  inherited json := nullif(current_setting('phxqueue.inherited', true), '');
  given record;
begin
  if inherited is null then return message; end if;
  inherited := phxqueue.quote_escapes(inherited);
  select * into given from json_to_record(phxqueue.quote_escapes(message))
    as fields(priority text, tenant text, key text, dedup_id text);
  return phxqueue.with_fields(message, ${restoreEscapes(INHERITED_FIELDS)});
end $$;
`;
