/** Limits and sentinel values that clients and servers share. */

export { DELAY_MS_MAX } from '../common/queue_api/api_limits.js';

/** The largest value of a protobuf `uint64`. */
export const UINT64_MAX = 0xffff_ffff_ffff_ffffn;
/** The wire value of "no cursor". The C++ original writes it as -1. */
export const WIRE_CURSOR_NONE = UINT64_MAX;
/**
 * The largest `items_byte_size_limit`. An Add request must fit comfortably into one segment file of the write-ahead
 * log.
 */
export const ITEMS_BYTES_MAX = 16 * 1024 * 1024;
/** Maximum number of Adds in one AddMany. Together their items must fit the byte limit of a single Add. */
export const ADDS_MAX = 256;
/** Maximum number of Gets in one GetMany. */
export const GETS_MAX = 64;
/**
 * A client's initial connect timeout, in milliseconds. The timeout grows for distant servers, and never falls below
 * this value.
 */
export const CONNECT_TIMEOUT_MS = 200;

/** Maximum number of finished items that a stopping consumer reports for one queue. */
export const PROGRESS_ITEMS_MAX = 10_000;
