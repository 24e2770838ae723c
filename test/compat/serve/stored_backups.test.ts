/** This checkout resumes the clusters that releases have restored with `--hold` and `--paused`. */
import test from 'ava';
import { like } from '../../support/like.js';
import { unpack } from '../archive.js';
import { since } from '../names/releases.js';
import { backupFiles, QUEUES } from './recorded_backups.js';
import { assertContinues, contentsOf, receiveBodies } from './stored_backups_setup.js';
import { prepare } from './stored_two_stores_setup.js';

for (const version of since('0.8.0')) {
  test.serial(`a cluster that release ${version} has restored stays held until its relay has caught up`, async (t) => {
    const stores = await prepare(t);
    const { api, cluster } = stores.fixture;
    await unpack(backupFiles(version).held, cluster.folder);
    await stores.start();
    for (const queue of QUEUES) t.deepEqual(await receiveBodies(api, queue, 0), []);
    like(t, await api.call('GET', 'backup/workflows'), { count: 0, waiting_count: QUEUES.length });
    // The release has aborted this message in store 1.
    const [, second] = QUEUES;
    await api.call('POST', `queues/${second}/messages/${contentsOf(version).ids[`${second} cancelled`]}/abort`, {});

    const { incarnation } = await api.call<{ incarnation: string }>('GET', 'relays');
    await t.throwsAsync(api.call('POST', 'backup/resume', { incarnation }), { message: /shop/ });
    await api.call('PUT', 'relays/shop', { name: 'shop', state: 'caught_up', incarnation });
    like(t, await api.call('POST', 'backup/resume', { incarnation }), { resumed: true });
    await stores.fixture.run('backup', 'resume', ...cluster.nodes.map(({ data }) => `${data}/paused.json`));
    for (const queue of QUEUES) {
      const { messages } = await api.call<{ messages: { reason: string }[] }>('GET', `queues/${queue}/dead-letters`);
      t.regex(messages.map(({ reason }) => reason).join('\n'), /^history_lost.*$/);
      like(t, await api.call('GET', `queues/${queue}/schedules/yearly`), { paused: false });
      t.deepEqual(await receiveBodies(api, queue), ['earlier', 'last']);
      await assertContinues(t, api, queue, version);
    }
  });
}
