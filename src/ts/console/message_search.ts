/** Reads a page of messages with a bounded number of requests, and says where to continue. */
import { request } from './api.js';
import type { ListedMessage, MessagePage } from './api_types.js';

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
export async function searchMessages(paths: readonly string[], from = ''): Promise<SearchPage> {
  const [, first = '0', position = ''] = /^(\d+):(.*)$/.exec(from) ?? [];
  let [index, after] = [Number(first), position];
  const messages: ListedMessage[] = [];
  let partial = 0;
  for (let sent = 0; sent < REQUESTS_MAX && partial < PARTIAL_REPLIES_MAX; sent += 1) {
    const path = paths[index];
    if (path === undefined || messages.length >= PAGE_SIZE) break;
    const query = new URLSearchParams({ limit: String(PAGE_SIZE - messages.length), ...(after !== '' && { after }) });

    const page = await request<MessagePage>('GET', `${path}${path.includes('?') ? '&' : '?'}${query}`);
    messages.push(...page.messages);
    if (page.next !== null) partial += 1;
    [index, after] = page.next === null ? [index + 1, ''] : [index, page.next];
  }
  const next = index < paths.length ? `${index}:${after}` : null;
  return { messages, next, is_cut_short: next !== null && messages.length < PAGE_SIZE };
}
