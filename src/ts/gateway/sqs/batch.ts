/** The rules that the three batch actions share. An action on one message is a batch with one entry. */
import { assert } from '../../errors.js';
import { hasReason, QueueError } from '../../protocol/queues/errors.js';
import { ApiError } from '../api/problem.js';
import { failureOf, SqsError } from './errors.js';

/** Maximum number of entries in a batch, and of messages in the reply to a receive. */
export const ENTRIES_MAX = 10;

const ENTRY_ID = /^[\w-]{1,80}$/;

/** The reply's members for one entry, or the reason why the entry failed. */
export type Outcome = object | Error;

/** Checks a batch as a whole, runs it, and returns its reply. `run` resolves to the outcome of each entry. */
export async function runBatch<Entry extends { readonly Id?: string }>(
  entries: readonly Entry[] = [],
  run: (entries: readonly Entry[]) => Promise<Outcome[]>,
): Promise<object> {
  if (entries.length === 0) throw new SqsError('EmptyBatchRequest', 'a batch needs at least one entry');
  if (entries.length > ENTRIES_MAX) {
    throw new SqsError('TooManyEntriesInBatchRequest', `a batch may have at most ${ENTRIES_MAX} entries`);
  }
  const ids = entries.map(({ Id = '' }) => Id);
  if (!ids.every((id) => ENTRY_ID.test(id))) {
    throw new SqsError('InvalidBatchEntryId', 'the Id of an entry must have 1 to 80 letters, digits, "-" and "_"');
  }
  if (new Set(ids).size < ids.length) throw new SqsError('BatchEntryIdsNotDistinct', 'two entries have the same Id');
  const outcomes = await run(entries);
  const errors = outcomes.filter((outcome) => outcome instanceof Error);
  // The SDKs retry a request that failed, but leave failed entries to the application.
  const general = errors.find((error) => isTransient(error) || hasReason(error, 'queue_not_found'));
  if (general !== undefined && errors.length === outcomes.length) throw general;
  const [Successful, Failed]: [object[], object[]] = [[], []];
  for (const [at, outcome] of outcomes.entries()) {
    if (outcome instanceof Error) {
      const { code, message } = failureOf(outcome);
      Failed.push({ Id: ids[at], SenderFault: !isTransient(outcome), Code: code, Message: message });
    } else Successful.push({ Id: ids[at], ...outcome });
  }
  return { Successful, Failed: Failed.length === 0 ? undefined : Failed };
}

/** Returns the reply of an action on one message, or throws its error. */
export function onlyOutcome([outcome]: readonly Outcome[]): object {
  if (outcome instanceof Error) throw outcome;
  assert(outcome !== undefined, 'the entry has an outcome');
  return outcome;
}

/** Calls `prepare` for each entry, and `run` once for those that it has not refused. Returns the outcome of each. */
export async function runValid<Entry, Prepared extends object>(
  entries: readonly Entry[],
  prepare: (entry: Entry) => Prepared,
  run: (valid: Prepared[]) => Promise<ReadonlyMap<Prepared, Outcome>>,
): Promise<Outcome[]> {
  const prepared = entries.map((entry): Prepared | Error => {
    try {
      return prepare(entry);
    } catch (error) {
      if (error instanceof ApiError || error instanceof QueueError) return error;
      throw error;
    }
  });
  const outcomes = await run(prepared.filter((each): each is Prepared => !(each instanceof Error)));
  return prepared.map((each) => {
    const outcome = each instanceof Error ? each : outcomes.get(each);
    assert(outcome !== undefined, 'every entry has an outcome');
    return outcome;
  });
}

function isTransient(error: Error): boolean {
  const { name, is_sender_fault } = failureOf(error);
  return !is_sender_fault || name === 'RequestThrottled';
}
