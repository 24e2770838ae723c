/** Searches all states of a group for a text. The server scans a part with each request, and has no index. */
import { KEY_BYTES_MAX } from '../common/queue_api/api_limits.js';
import { SCAN_ORDER, scanStates } from '../common/queue_api/search_scan.js';
import { queuePath, request, withQuery } from './api.js';
import type { ListedMessage, MessagePage } from './api_types.js';
import { formatNumber } from './format.js';

/** A search ends once it has found this many messages. */
export const MATCHES_MAX = 100;

/** What to search for, and where. A queue without groups needs no `group`. */
export interface TextQuery {
  readonly queue: string;
  readonly group: string | undefined;
  readonly text: string;
}

/** How far a search has come. */
export interface SearchProgress {
  /** Each message once, with the status in which the search has found it. */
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
  const list = (query: object): Promise<MessagePage> => {
    const path = withQuery(queuePath(queue, 'messages'), { group, contains: text, ...query });
    return request<MessagePage>('GET', path, undefined, { signal });
  };
  const found: ListedMessage[] = [];
  for await (const { state, scanned, matches } of scanStates(list, MATCHES_MAX)) {
    found.push(...matches);
    report({ matches: [...found], state, scanned });
  }
  return found.length === MATCHES_MAX ? 'limit' : 'complete';
}

/** The server limits the text like a key. */
function checkText(text: string): void {
  const { length } = new TextEncoder().encode(text);
  if (length === 0) throw new Error('Enter a text to search for.');
  if (length > KEY_BYTES_MAX) {
    throw new Error(`The search text has ${formatNumber(length)} bytes. Shorten it to at most ${KEY_BYTES_MAX}.`);
  }
}
