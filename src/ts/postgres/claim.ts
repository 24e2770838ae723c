/** `inbox.claim`: records a message in a transaction that the application owns. */

import { shared } from '../common/copies.js';
import { OUTBOX_ID_HEADER } from '../common/queue_api/message_fields.js';
import { describeValue } from '../common/text/describe.js';
import { now } from '../sdk/clock.js';
import { argumentError, PhxQueueError } from '../sdk/errors.js';
import { checkRange } from '../sdk/limits.js';
import { OptionReader } from '../sdk/options.js';
import { handled_messages } from '../sdk/outbox_ids.js';
import type { Lease } from '../sdk/working/lease.js';
import { Message } from '../sdk/working/message.js';
import { INBOX_KEEP_MS, PARTLY_COMMITTED } from './claim_functions.js';
import { watchTransaction } from './commit_check.js';
import { KEEP_MS_MAX } from './database.js';
import { claimKeyOf } from './inbox_rows.js';
import { adapt, fieldOf, type Transaction } from './transactions.js';

/** Only texts go in and out, because each library converts other types in its own way. */
const CLAIM = `select phxqueue.claim($1::text, $2::text, $3::text, $4::text, $5::text::bigint,
  nullif($6::text, ''))::text
  || case current_setting('phxqueue.in_test', true) when 'on' then ',in_test' else '' end as result`;

/** Options of `inbox.claim`. */
export interface ClaimOptions {
  /**
   * Tells two pieces of work for one message apart.
   * @default none
   */
  readonly name?: string | undefined;
  /**
   * How long the inbox remembers the claim. It must exceed the time after which a message can return.
   * @default 1209600000 (14 days)
   */
  readonly keepMs?: number | undefined;
}

const CLAIM_OPTIONS = new OptionReader<ClaimOptions>('inbox.claim', { name: 'value', keepMs: 'number' });

/** See `Inbox.claim`. */
export async function claimMessage<Body>(
  tx: Transaction,
  message: Message<Body>,
  options: string | ClaimOptions = {},
): Promise<boolean> {
  const database = adapt('inbox.claim', tx);
  if (database.autocommits) {
    throw argumentError('inbox.claim needs an open transaction, or the claim would commit without your writes');
  }
  if (!(message instanceof Message)) {
    throw argumentError('inbox.claim needs a message from a client of the same package version');
  }
  const given = typeof options === 'object' ? options : { name: options };
  const { name = '', keepMs = INBOX_KEEP_MS } = CLAIM_OPTIONS.read(given);
  if (typeof name !== 'string') throw argumentError(`the name of a claim must be a string, not ${describeValue(name)}`);
  checkRange('keepMs', keepMs, 1, KEEP_MS_MAX);
  const { inbox_id, step } = claimKeyOf(message);
  const lease = Message.leaseOf(message);
  const action = lease.execution?.actions.current;
  // A later run skips a finished step, so the code after that step does not depend on the claim.
  if (action === undefined) noteClaim(message.queue, lease);
  else action.has_claim = true;
  const values = [message.queue, message.group, inbox_id, name, String(Math.ceil(keepMs)), step ?? ''];
  const result = await database.query(CLAIM, values).catch(explainPartlyCommitted);
  const [claimed, in_test] = typeof result === 'string' ? result.split(',') : [];
  // To take a missing row for false would skip the work for good.
  if (claimed !== 'true' && claimed !== 'false') throw argumentError('inbox.claim needs the rows of its query from tx');
  // After false, the step has no writes that a rollback could lose.
  const must_end = action !== undefined && claimed === 'true' && in_test === undefined;
  const isOpen = await watchTransaction(tx, must_end);
  if (must_end) action.transactions.push(isOpen);
  return claimed === 'true';
}

/** Other errors stay as they are, so that the application's retry recognises a serialization failure. */
function explainPartlyCommitted(error: unknown): never {
  for (const each of [error, fieldOf(error, 'cause')]) {
    const [problem] = new RegExp(`${PARTLY_COMMITTED} ".*"`, 's').exec(String(fieldOf(each, 'message'))) ?? [];
    if (problem !== undefined) throw new PhxQueueError('partly_committed', problem, { cause: error });
  }
  throw error;
}

/** An entry of `handled_messages` that counts until its lease ends. */
class ClaimedMessage {
  readonly queue: string;
  readonly #lease: Lease;

  constructor(queue: string, lease: Lease) {
    this.queue = queue;
    this.#lease = lease;
  }

  get has_ended(): boolean {
    const { settlement, abort_reason, is_kept, until_ms } = this.#lease;
    return settlement !== undefined || abort_reason !== undefined || (!is_kept && now() > until_ms);
  }

  get headers(): Readonly<Record<string, string>> {
    return this.has_ended ? {} : this.#lease.json.headers;
  }
}

const CLAIMED = shared('claimed messages', new Set<ClaimedMessage>());
/** With more than one, ended entries go faster than new ones come. */
const CHECKS_PER_CLAIM = 4;

function noteClaim(queue: string, lease: Lease): void {
  if (lease.has_claim) return;
  lease.has_claim = true;
  if (!(OUTBOX_ID_HEADER in lease.json.headers)) return;
  // No event marks the end of a lease from `receive`, so each claim looks at the next few entries in turn.
  let checks = Math.min(CHECKS_PER_CLAIM, CLAIMED.size);
  for (const entry of CLAIMED) {
    if (checks-- === 0) break;
    CLAIMED.delete(entry);
    if (entry.has_ended) handled_messages.delete(entry);
    else CLAIMED.add(entry);
  }
  const entry = new ClaimedMessage(queue, lease);
  CLAIMED.add(entry);
  handled_messages.add(entry);
}
