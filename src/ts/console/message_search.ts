/** Searches the messages of a queue, each time with a bounded number of requests. */
import { BATCH_MESSAGES_MAX } from '../common/queue_api/api_limits.js';
import { queuePath, RequestError, request, withQuery } from './api.js';
import type { ListedMessage, Message, MessagePage, Queue } from './api_types.js';
import { formatNumber } from './format.js';
import { listableGroups, mayListSome } from './rights.js';

const PAGE_SIZE = 25;
const REQUESTS_MAX = 32;
/** The server ends a reply early once it has examined too many messages or bytes. A page takes this many such replies. */
const PARTIAL_REPLIES_MAX = 3;

/** A page, and whether it ended early because it had used all its requests. */
export interface SearchPage extends MessagePage {
  readonly is_cut_short: boolean;
}

/**
 * Reads listings one after another. `from` is the `next` of the previous page, in the form
 * "index of the listing:position in it".
 */
export async function searchMessages(paths: readonly string[], from = '', size = PAGE_SIZE): Promise<SearchPage> {
  const [, first = '0', position = ''] = /^(\d+):(.*)$/.exec(from) ?? [];
  let [index, after] = [Number(first), position];
  const messages: ListedMessage[] = [];
  let partial = 0;
  for (let sent = 0; sent < REQUESTS_MAX && partial < PARTIAL_REPLIES_MAX; sent += 1) {
    const path = paths[index];
    if (path === undefined || messages.length >= size) break;
    const query = new URLSearchParams({ limit: String(size - messages.length), ...(after !== '' && { after }) });

    const page = await request<MessagePage>('GET', `${path}${path.includes('?') ? '&' : '?'}${query}`);
    messages.push(...page.messages);
    if (page.next !== null) partial += 1;
    [index, after] = page.next === null ? [index + 1, ''] : [index, page.next];
  }
  const next = index < paths.length ? `${index}:${after}` : null;
  return { messages, next, is_cut_short: next !== null && messages.length < size };
}

/** Some dead letters of a queue, and whether they are all of them. */
export interface DeadLetterSample {
  readonly letters: readonly (Pick<ListedMessage, 'id' | 'group' | 'dedup_id' | 'tenant' | 'blocks_key'> & {
    readonly reason: string;
  })[];
  readonly is_complete: boolean;
}

/** Selects dead letters. */
export type LetterFilter = Readonly<Partial<Record<'group' | 'kind' | 'tenant' | 'key', string | undefined>>>;

/** Reads the first 1,000 dead letters that match, including those that wait in the dead-letter queue. */
export async function sampleDeadLetters(queue: Queue, filter: LetterFilter = {}): Promise<DeadLetterSample> {
  const { group, ...fields } = filter;
  const own = await searchMessages([withQuery(queuePath(queue.name, 'dead-letters'), filter)], '', BATCH_MESSAGES_MAX);
  const moved = await searchMessages(await movedListing(queue, fields), '', BATCH_MESSAGES_MAX - own.messages.length);
  const letters = [
    ...own.messages.map(({ reason = '', ...letter }) => ({ ...letter, reason })),
    ...moved.messages.flatMap(({ origin, ...message }) =>
      origin?.queue === queue.name && (group ?? origin.group) === origin.group ? { ...message, ...origin } : [],
    ),
  ];
  return { letters, is_complete: own.next === null && moved.next === null };
}

/** The path that lists the ready messages of the dead-letter queue, if there is one that the user may list. */
async function movedListing({ dead_letter_queue: name }: Queue, filter: LetterFilter): Promise<string[]> {
  if (name === null || !mayListSome(name)) return [];
  const [group] = listableGroups(await request<Queue>('GET', queuePath(name)));
  return [withQuery(queuePath(name, 'messages'), { ...filter, group: group?.name })];
}

/**
 * Resolves to the id of the message with a `dedup_id`. The queue's own index ends with the deduplication window, and a
 * failure is often noticed later, so the search continues among the dead letters.
 */
export async function findByDedupId(
  queue: Queue,
  query: Readonly<Record<'dedup_id' | 'key' | 'tenant', string>>,
): Promise<string> {
  try {
    return (await request<Message>('GET', withQuery(queuePath(queue.name, 'messages', 'by-dedup-id'), query))).id;
  } catch (error) {
    if (!(error instanceof RequestError) || error.code === 'no_reply') throw error;
    const { letters, is_complete } = await sampleDeadLetters(queue);
    const letter = letters.findLast(
      ({ dedup_id, tenant = '' }) => dedup_id === query.dedup_id && (query.tenant || tenant) === tenant,
    );
    if (letter !== undefined) return letter.id;
    const searched = is_complete ? '' : `first ${formatNumber(letters.length)} `;
    error.message += ` None of the ${searched}dead letters has it${error.code === 'message_not_found' ? ' either' : ''}.`;
    throw error;
  }
}
