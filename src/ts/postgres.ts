/** The entry point `phxqueue/postgres`: an outbox and an inbox in the application's own database. */

export type { ClaimOptions } from './postgres/claim.js';
export type { OutboxSelector, OutboxSignalOptions } from './postgres/controls.js';
export type { Queryable } from './postgres/database.js';
export { type Inbox, type InboxHandler, type InboxOptions, inbox } from './postgres/inbox.js';
export { type Outbox, outbox } from './postgres/outbox.js';
export type { Relay, RelayOptions } from './postgres/relay.js';
export type { FailedOptions, FailedRow, OutboxStatus } from './postgres/status.js';
export type { Transaction } from './postgres/transactions.js';
