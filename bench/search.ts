/**
 * `npm run bench -- search`: the time of a search by content, and what searches cost the senders. It uses one node.
 */
import { ServeCluster } from '../harness/serve_cluster.js';
import { assert } from '../src/ts/errors.js';
import type { Queue } from '../src/ts/sdk/api/queue.js';
import { connect } from '../src/ts/sdk/client.js';
import { Transport } from '../src/ts/sdk/transport/transport.js';
import { withCleanup } from './common/cleanup.js';
import type { Engine, Options } from './common/options.js';
import { progress, whole } from './common/output.js';
import { WITHIN_MS } from './common/queues.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { median } from './storage/medians.js';

const BODY_BYTES = 200;
const SEARCHES = 5;
/** Only the first message of a queue has this text, but every message has its beginning. */
const TEXT = 'a-0.';

interface Page {
  readonly messages: readonly unknown[];
  readonly next: string | null;
  readonly scanned: number;
}

await runSubject(
  {
    subject: 'search',
    about:
      'Searches a backlog of --messages, which were sent in calls of --batch, and one of a tenth of them. It also ' +
      `compares\nthe rate of --concurrency senders with and without ${SEARCHES} searches.`,
    options: { engine: 'native', messages: '1000000', batch: '1000', concurrency: '100', seconds: '2', rounds: '3' },
  },
  async (options) => {
    const rows: Row[] = [];
    for (const engine of options.engines) {
      const cluster = await ServeCluster.start({ nodes: 1, args: ['--engine', engine] });
      const run = (): Promise<Row> => measure(options, engine, cluster.nodes[0]?.url ?? '');
      rows.push(await withCleanup(() => cluster.close(), run));
    }
    return rows;
  },
);

async function measure(options: Options, engine: Engine, url: string): Promise<Row> {
  const count = options.number('messages');
  const tenth = Math.round(count / 10);
  progress(`search: ${engine}, ${whole(count)} messages`);
  const client = await connect(url, { timeoutMs: WITHIN_MS });
  const api = new Transport(url, { timeoutMs: WITHIN_MS });
  await fill(await client.createQueue<string>('tenth'), tenth, options.number('batch'));
  await fill(await client.createQueue<string>('all'), count, options.number('batch'));
  const sends = await client.createQueue<string>('sends');
  const round = async (): Promise<Record<'all_s' | 'tenth_s' | 'alone' | 'beside' | 'busy', number>> => {
    const [all_s, tenth_s] = [await timeSearch(api, 'all', count), await timeSearch(api, 'tenth', tenth)];
    const alone = await sendRate(sends, options);
    const until_ms = performance.now() + 1_000 * options.number('seconds');
    let scanned = 0;
    const keepSearching = async (): Promise<void> => {
      for (let page: Page | undefined; performance.now() < until_ms; ) {
        scanned += page?.scanned ?? 0;
        page = await nextPage(api, 'all', page);
      }
    };
    const [beside] = await Promise.all([sendRate(sends, options), ...Array.from({ length: SEARCHES }, keepSearching)]);
    return { all_s, tenth_s, alone, beside, busy: scanned / options.number('seconds') };
  };
  // The first round warms up the node.
  const rounds: Awaited<ReturnType<typeof round>>[] = [];
  await round();
  while (rounds.length < options.number('rounds')) rounds.push(await round());
  api.close();
  await client.close();
  const items_per_s = count / median(rounds.map(({ all_s }) => all_s));
  const details = {
    s_per_million: 1e6 / items_per_s,
    tenth_ratio: median(rounds.map(({ all_s, tenth_s }) => tenth_s / all_s)),
    send_ratio: median(rounds.map(({ alone, beside }) => beside / alone)),
    sends_alone_per_s: median(rounds.map(({ alone }) => alone)),
    scanned_beside_sends_per_s: median(rounds.map(({ busy }) => busy)),
  };
  const about = { subject: 'search', engine, case: 'backlog', payload_bytes: BODY_BYTES, concurrency: 1 };
  return { ...about, items_per_s, failed: 0, ...NO_LATENCIES, ...NO_COST, details };
}

function bodyOf(number: number): string {
  return `Order A-${number}.`.padEnd(BODY_BYTES, ' A laptop for Ada Lovelace, paid by card.');
}

async function fill(queue: Queue<string>, count: number, batch: number): Promise<void> {
  for (let sent = 0; sent < count; sent += batch)
    await queue.sendBatch(
      Array.from({ length: Math.min(batch, count - sent) }, (_, at) => ({ body: bodyOf(sent + at) })),
    );
}

/** The first page follows the last. */
function nextPage(api: Transport, queue: string, previous: Page | undefined): Promise<Page> {
  const after = previous?.next ? `&after=${previous.next}` : '';
  return api.request<Page>('GET', `/v1/queues/${queue}/messages?contains=${TEXT}${after}`);
}

/** Resolves to the seconds of a whole search. */
async function timeSearch(api: Transport, queue: string, count: number): Promise<number> {
  const began_ms = performance.now();
  let [scanned, found] = [0, 0];
  for (let page: Page | undefined; page?.next !== null; ) {
    page = await nextPage(api, queue, page);
    scanned += page.scanned;
    found += page.messages.length;
    assert(page.scanned > 0 && scanned <= count, 'each page examines further messages');
  }
  assert(scanned === count && found === 1, 'the search examines every message, and finds one');
  return (performance.now() - began_ms) / 1_000;
}

async function sendRate(queue: Queue<string>, options: Options): Promise<number> {
  const [body, began_ms] = [bodyOf(1), performance.now()];
  const until_ms = began_ms + 1_000 * options.number('seconds');
  let sent = 0;
  const keepSending = async (): Promise<void> => {
    for (; performance.now() < until_ms; sent += 1) await queue.send(body);
  };
  await Promise.all(Array.from({ length: options.number('concurrency') }, keepSending));
  return (1_000 * sent) / (performance.now() - began_ms);
}
