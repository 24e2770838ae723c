/** What the command line advises for a message that is aborted after a restore. */
import { serialPostgresTest } from '../../postgres/fixture.js';
import { PHXQUEUE, Run } from '../../support/processes.js';
import { startSite } from './disaster_fixture.js';

serialPostgresTest('the command line advises a check and a drop for history_lost, and no redrive', async (t) => {
  const site = await startSite(t);
  await site.orders().send('a', { dedupId: 'a' });
  await site.restore(await site.backUp(), false);
  for (const line of ['message abort orders --dedup-id a', 'dead-letters list orders']) {
    const { stderr } = await new Run(PHXQUEUE, line.split(' '), { env: { PHXQUEUE_URL: site.url } }).succeeded();
    t.regex(stderr, /Check its effects.*drop/);
    t.notRegex(stderr, /redrive/);
  }
});
