/** Searches all states of a group, by following the listing of each state in turn. */
import { BATCH_MESSAGES_MAX } from '../../common/api_limits.js';
import { type Api, queuePath } from './api.js';
import type { Message, MessagePage, Progress } from './messages.js';

/**
 * The order in which messages advance, so that one which leaves a state during the scan turns up in a later one.
 * `delayed` comes again for the messages whose attempts have failed meanwhile.
 */
const STATES = ['delayed', 'ready', 'in_flight', 'delayed', 'dead', 'settled'] as const;

/** What to search for, and where. */
export interface Search {
  readonly queue: string;
  readonly group?: string | undefined;
  readonly contains: string;
  /** The scan ends with this many matches, which also bounds the ids that it remembers. */
  readonly limit: number;
  readonly signal?: AbortSignal;
}

/** The result of one request of a search. */
export interface SearchPage {
  readonly state: Progress['state'];
  /** The messages of this state that have been examined so far. */
  readonly scanned: number;
  /** The matches that no earlier page had. */
  readonly matches: readonly (Message & Progress)[];
}

/** Yields a page after each request, also one without matches. */
export async function* scan(api: Api, { queue, group, contains, limit, signal }: Search): AsyncGenerator<SearchPage> {
  const seen = new Set<string>();
  for (const state of STATES) {
    const order = state === 'settled' ? 'desc' : undefined;
    let scanned = 0;
    let after: string | undefined;
    do {
      const query = { group, state, order, contains, after, limit: Math.min(limit, BATCH_MESSAGES_MAX) };
      const page: MessagePage = await api.request('GET', queuePath(queue, 'messages'), { query, signal });
      const matches: (Message & Progress)[] = [];
      for (const message of page.messages) {
        if (seen.size === limit || seen.has(message.id)) continue;
        seen.add(message.id);
        matches.push(message);
      }
      scanned += page.scanned ?? 0;
      yield { state, scanned, matches };
      if (seen.size === limit) return;
      after = page.next ?? undefined;
    } while (after !== undefined);
  }
}
