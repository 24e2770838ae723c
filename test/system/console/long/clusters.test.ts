/** Uses the console in Chromium with two stores, and with a node whose memory is full. */
import { listNewStore, startFirstNode, startJoining } from '../../../../harness/serve_stores.js';
import { apiAt, browserTest, HOUR_MS, PHONE, serve, Tab } from '../fixture.js';

const BATCHES_MAX = 200;

browserTest('two stores are shown with their sites and risks, a queue with its placement, and a move', async (t) => {
  const cluster = await serve(t, { nodes: 0 });
  const first = await startFirstNode(cluster, '--site', 'east');
  const { nodes } = await listNewStore(cluster);
  const tab = await Tab.open(t, cluster.url, 'cluster');
  await tab.row('Stores', 'Store 2Waits for its nodes').waitFor();
  for (const node of nodes) await startJoining(node, first, '--site', 'west').ready();
  await tab.row('Stores', 'Store 21 of 1 readywest').waitFor();
  await tab.row('Nodes', 'Store 2 · Site west').waitFor();
  await tab.sees('Site west holds a majority of store 2');
  t.deepEqual(await tab.audit(), []);

  await tab.follow('Overview');
  await tab.sees('All 2 nodes are ready.');
  await tab.press('New queue');
  await tab.submit('Create', { Name: 'placed', Partitions: '2', Stores: '2' });
  await tab.follow('Settings');
  await tab.sees('Store 2 has partitions 0, 1');

  const api = apiAt(cluster.url);
  await api('PUT', 'queues/slow', { stores: [1] });
  await api('POST', 'queues/slow/messages', { messages: Array(3).fill({ body: 'x'.repeat(200_000) }) });
  const { moves } = await api('POST', 'queues/slow/move', { stores: [2], bytes_per_s: 1_024 });
  await tab.visit('cluster');
  await tab.row('Moves', /slow\/01 to 2copying195.* of 586/).waitFor();
  t.deepEqual(await tab.audit(), []);
  await api('DELETE', `cluster/moves/${moves[0].id}`);
  await tab.card('Moves').waitFor({ state: 'detached' });
  t.deepEqual(tab.problems, []);
});

browserTest(
  'a queue that has filled the memory is named in the overview, on its own page and beside its node',
  async (t) => {
    const { url } = await serve(t, { args: ['--memory', '128MiB'] });
    const api = apiAt(url);
    for (const queue of ['flooded', 'quiet']) await api('PUT', `queues/${queue}`, { dedup_window_ms: 3_600_000 });
    for (let batch = 0; batch < BATCHES_MAX; batch += 1) {
      const messages = Array.from({ length: 1_000 }, (_, at) => ({
        body: '',
        tenant: `${batch} ${at}`,
        dedup_id: 'a',
      }));
      const reply = await api('POST', 'queues/flooded/messages', { messages }).catch(() => null);
      if (reply === null) break;
    }
    const tab = await Tab.open(t, url);
    await tab.row('Queues', 'floodedRefuses sends: memory').waitFor();
    t.notRegex((await tab.row('Queues', 'quiet').textContent()) ?? '', /Refuses/);
    await tab.follow('flooded');
    await tab.follow('Show the nodes');
    await tab.row('Nodes', /^This node.*MiB of .*MiBFull flooded/).waitFor();
    t.deepEqual(await tab.audit(), []);
  },
);

browserTest('the last mark of a backup follower is shown on a phone, with a warning while it is old', async (t) => {
  const { url } = await serve(t);
  const report = (stored_ms: number) => apiAt(url)('POST', 'backup/marks', { pin: 'follower', stored_ms });
  const tab = await Tab.open(t, url, 'cluster', PHONE);
  const card = tab.card('Continuous backup');
  await card.getByText('None reported').waitFor();
  await report(Date.now() - 2.5 * HOUR_MS);
  await card.getByText(/^2h \d+m ago, at \d{4}-/).waitFor();
  await tab.sees('No backup follower has stored a mark for 2.5h');
  t.deepEqual(await tab.audit(), []);
  await report(Date.now());
  await tab.page.getByText('No backup follower').waitFor({ state: 'detached' });
  t.deepEqual(tab.problems, []);
});
