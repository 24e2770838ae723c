/** Checks that the console's requests and pages stay small when the cluster is large. */
import { IS_SOAK } from '../../../support/tiers.js';
import { apiAt, browserTest, serve, Tab } from '../fixture.js';

const QUEUES = 1_000;
/** One search examines 600,000 messages, so the last message needs exactly two. */
const MESSAGES = IS_SOAK ? 1_000_000 : 610_000;
const BATCH = 1_000;
const REPLY_BYTES_MAX = 32 * 1024;

browserTest(
  '1,000 queues are paged, and a search through a large backlog is bounded and can be continued',
  async (t) => {
    const { url } = await serve(t);
    const api = apiAt(url);
    const nameOf = (number: number): string => `queue-${String(number).padStart(4, '0')}`;
    for (let first = 0; first < QUEUES; first += 50) {
      await Promise.all(Array.from({ length: 50 }, (_, at) => api('PUT', `queues/${nameOf(first + at)}`)));
    }
    const largest = nameOf(777);
    for (let first = 0; first < MESSAGES; first += BATCH) {
      const messages = Array.from({ length: BATCH }, (_, at) => ({ key: `order-${first + at}`, body: '{}' }));
      await api('POST', `queues/${largest}/messages`, { messages });
    }

    const tab = await Tab.open(t, url, 'nowhere');
    const step = async (what: string, run: () => Promise<void>, text: string): Promise<void> => {
      const began_ms = performance.now();
      await run();
      await tab.sees(text);
      t.log(`${what}: ${Math.round(performance.now() - began_ms)} ms`);
      t.true((await tab.page.locator('tbody tr').count()) <= 25, what);
    };
    await step('overview', () => tab.visit(''), '1–25 of 1,000 queues');
    await step('next queues', () => tab.press('Next'), nameOf(25));
    await step('filter', () => tab.page.getByLabel('Filter by name').fill('099'), '11 queues');
    await step('sort', () => tab.visit('?sort=ready&order=desc'), largest);
    await step('queue', () => tab.follow(largest), `${MESSAGES.toLocaleString('en-US')} messages sent`);
    await step('messages', () => tab.follow('Messages'), 'order-24');
    await step('next messages', () => tab.press('Next'), 'order-49');
    await step('previous messages', () => tab.press('Previous'), 'order-24');
    await tab.page.getByLabel('Key or ID').fill(`order-${MESSAGES - 1}`);
    await step('search', () => tab.press('Find'), 'No match so far');
    await step('continued search', () => tab.press('Continue the search'), '1 message on this page');
    await tab.page.reload();
    await tab.row('Messages', `order-${MESSAGES - 1}`).waitFor();

    await tab.visit('');
    await tab.sees('1–25 of 1,000 queues');
    const sizes: number[] = await tab.page.evaluate(
      'performance.getEntriesByType("resource").filter((entry) => entry.name.includes("/v1/")).map((entry) => entry.decodedBodySize)',
    );
    t.true(sizes.length > 0 && Math.max(...sizes) < REPLY_BYTES_MAX);
    t.deepEqual(tab.problems, []);
  },
);
