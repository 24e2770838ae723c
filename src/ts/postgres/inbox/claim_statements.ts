/**
 * The statements of `inbox.claim`. Only texts go in and out, because each library converts other types in its own way.
 *
 * Each call appends a random marker to a local setting, which a rollback undoes together with the claim's row. All calls
 * share one setting, because a session never frees the name of a setting.
 */

const MARKERS = "current_setting('phxqueue.claims', true)";
const HAS_MARKER = `strpos(${MARKERS}, $1::text) > 0`;

/** The random bytes of a marker, which is their base64 form. */
export const MARKER_BYTES = 9;
const FIRST_MARKER = `left(concat(${MARKERS}), ${(MARKER_BYTES * 4) / 3})`;

/**
 * Claims a message and adds the marker `$8`, if `$1` is `any` or the transaction's first marker, which is empty at first.
 * It returns the outcome (`true`, `false` or `skipped`), `phxqueue.in_test`, the transaction's id and its first marker.
 */
export const CLAIM: string = `select concat(case when $1::text in ('any', ${FIRST_MARKER}) then concat(
    phxqueue.claim($2::text, $3::text, $4::text, $5::text, $6::text::bigint, nullif($7::text, ''))::text,
    left(set_config('phxqueue.claims', concat(${MARKERS}, $8::text), true), 0)) else 'skipped' end,
  ',', current_setting('phxqueue.in_test', true), ',', txid_current(), ',', ${FIRST_MARKER}) as result`;

/** Returns `true` if the transaction still has the marker `$1`. It fails if the transaction cannot commit. */
export const CHECK_MARKER: string = `select (${HAS_MARKER})::text as result`;

/**
 * Aborts the transaction with an invalid cast, if it has the marker `$1` or the id `$2`. The condition protects the next
 * user of a connection that is back in its pool.
 */
export const PREVENT_COMMIT: string = `select (case when ${HAS_MARKER} or txid_current_if_assigned()::text = $2::text
  then 'inbox.claim aborts this transaction, because its message is not handled' end)::integer::text as result`;
