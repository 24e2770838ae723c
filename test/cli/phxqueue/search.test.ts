import test from 'ava';
import type { Command } from 'commander';
import type { Api } from '../../../src/ts/cli/phxqueue/api.js';
import { bodyPreview, type Message } from '../../../src/ts/cli/phxqueue/messages.js';
import { createProgram } from '../../../src/ts/cli/phxqueue/program.js';
import { scan } from '../../../src/ts/cli/phxqueue/search_scan.js';
import { parseSearchText } from '../../../src/ts/cli/phxqueue/values.js';
import type { RequestOptions } from '../../../src/ts/sdk/transport/transport.js';

type Listing = (query: NonNullable<RequestOptions['query']>) => { ids: string[]; next?: string };

/** Searches a scripted listing whose requests examine ten messages each, and returns the pages. */
async function search(list: Listing, limit = 20) {
  const api: Api = {
    async request<Reply>(_method: string, _path: string, { query = {} }: RequestOptions = {}) {
      const { ids, next = null } = list(query);
      return { messages: ids.map((id) => ({ id })), next, scanned: 10 } as Reply;
    },
  };
  const pages: { scanned: number; ids: string[] }[] = [];
  for await (const { scanned, matches } of scan(api, { queue: 'orders', contains: 'A-1001', limit }))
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
    { scanned: 10, ids: ['a'] },
    { scanned: 20, ids: [] },
    { scanned: 30, ids: ['b'] },
  ]);
});

test('the text of a search has 1 to 256 bytes', (t) => {
  for (const text of [' ', 'é'.repeat(128)]) t.is(parseSearchText(text), text);
  for (const text of ['', `${'é'.repeat(128)}x`]) t.throws(() => parseSearchText(text), { message: /1 to 256 bytes/ });
});

test('the preview of a long body shows the match, and splits no character', (t) => {
  const message = { body: `${'İ'.repeat(70)}${'😀'.repeat(20)} A-1001` } as Message;
  t.is(bodyPreview(message, 'a-1001'), `…${'😀'.repeat(9)} A-1001`);
  t.is(bodyPreview(message, 'in a header'), `${'İ'.repeat(60)}…`);
});

test('no command that changes messages accepts --contains', (t) => {
  const descendants = (command: Command): Command[] => [command, ...command.commands.flatMap(descendants)];
  const accepting = descendants(createProgram()).filter(({ options }) =>
    options.some(({ long }) => long === '--contains'),
  );
  t.deepEqual(
    accepting.map((each) => `${each.parent?.name()} ${each.name()}`),
    ['phxqueue peek', 'dead-letters list'],
  );
});
