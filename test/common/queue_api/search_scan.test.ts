import test from 'ava';
import { type ListPage, scanStates } from '../../../src/ts/common/queue_api/search_scan.js';

type Listing = (query: Readonly<Record<string, unknown>>) => { ids: string[]; next?: string };

/** Searches a scripted listing whose requests examine ten messages each, and returns the pages. */
async function search(list: Listing, limit = 20) {
  const listPage: ListPage<{ id: string }> = async (query) => {
    const { ids, next = null } = list(query);
    return { messages: ids.map((id) => ({ id })), next, scanned: 10 };
  };
  const pages: { scanned: number; ids: string[] }[] = [];
  for await (const { scanned, matches } of scanStates(listPage, limit))
    pages.push({ scanned, ids: matches.map(({ id }) => id) });
  return pages;
}

test('a message is found once, whenever it advances or fails an attempt', async (t) => {
  const life = ['delayed', 'ready', 'in_flight', 'dead', 'settled'];
  const moves = life.flatMap((from, at) => life.slice(at).map((to) => [from, to]));
  for (const [from, to] of [...moves, ['ready', 'delayed'], ['in_flight', 'delayed']]) {
    for (let moves_at = 0; moves_at <= 6; moves_at += 1) {
      let requests = 0;
      const pages = await search(({ state }) => ({ ids: state === (requests++ < moves_at ? from : to) ? ['a'] : [] }));
      t.deepEqual(
        pages.flatMap(({ ids }) => ids),
        ['a'],
        `${from} to ${to} before request ${moves_at}`,
      );
    }
  }
});

test('a search follows empty pages, and ends at its limit of distinct messages', async (t) => {
  const listed = [['a'], [], ['a', 'b', 'c'], ['d']];
  const list: Listing = ({ after = 0 }) => ({
    ids: listed[Number(after)] ?? [],
    ...(Number(after) < 3 && { next: String(Number(after) + 1) }),
  });
  t.deepEqual(await search(list, 2), [
    { scanned: 0, ids: [] },
    { scanned: 10, ids: ['a'] },
    { scanned: 20, ids: [] },
    { scanned: 30, ids: ['b'] },
  ]);
});
