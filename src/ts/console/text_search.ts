/** Searches all states of a group for a text. The server scans a part with each request, and has no index. */
import { KEY_BYTES_MAX } from '../common/api_limits.js';
import { queuePath, request, withQuery } from './api.js';
import type { ListedMessage, MessagePage } from './api_types.js';
import { formatNumber } from './format.js';

/** A search ends once it has found this many messages. */
export const MATCHES_MAX = 100;

/**
 * The states in the order in which a message passes them, so that one that advances moves to a state that is still to be
 * scanned. A message can be delayed both before an attempt and after it.
 */
const SCAN_ORDER = ['delayed', 'ready', 'in_flight', 'delayed', 'dead', 'settled'] as const;

/** What to search for, and where. A queue without groups needs no `group`. */
export interface TextQuery {
  readonly queue: string;
  readonly group: string | undefined;
  readonly text: string;
}

/** How far a search has come. */
export interface SearchProgress {
  /** Each message once, with the last status that the search has seen. */
  readonly matches: readonly ListedMessage[];
  readonly state: ListedMessage['state'];
  /** The number of messages of `state` that have been examined. */
  readonly scanned: number;
}

/** The progress before the first reply. */
export const NO_PROGRESS: SearchProgress = { matches: [], state: SCAN_ORDER[0], scanned: 0 };

/** Resolves to the reason why the search has ended. Rejects if the text is invalid, a request fails or `signal` aborts. */
export async function searchText(
  { queue, group, text }: TextQuery,
  signal: AbortSignal,
  report: (progress: SearchProgress) => void,
): Promise<'complete' | 'limit'> {
  checkText(text);
  const found = new Map<string, ListedMessage>();
  for (const state of SCAN_ORDER) {
    const query = { group, state, contains: text, order: state === 'settled' ? 'desc' : undefined, limit: MATCHES_MAX };
    let scanned = 0;
    let after: string | null = '';
    report({ matches: [...found.values()], state, scanned });
    while (after !== null) {
      const path: string = withQuery(queuePath(queue, 'messages'), { after, ...query });
      const page: MessagePage = await request<MessagePage>('GET', path, undefined, { signal });
      for (const message of page.messages) found.set(message.id, message);
      scanned += page.scanned ?? 0;
      report({ matches: [...found.values()].slice(0, MATCHES_MAX), state, scanned });
      if (found.size >= MATCHES_MAX) return 'limit';
      after = page.next;
    }
  }
  return 'complete';
}

/** The server limits the text like a key. */
function checkText(text: string): void {
  const { length } = new TextEncoder().encode(text);
  if (length === 0) throw new Error('Enter a text to search for.');
  if (length > KEY_BYTES_MAX) {
    throw new Error(`The search text has ${formatNumber(length)} bytes. Shorten it to at most ${KEY_BYTES_MAX}.`);
  }
}
