/** The push settings in the catalog, on a store in virtual time. Nothing here connects to a URL. */

import test from 'ava';
import { PUSH_GROUPS_MAX } from '../../../../src/ts/protocol/queues/push.js';
import { like } from '../../../support/like.js';
import { start } from '../push_setup.js';

test.serial('refuses a push beyond the limit of the cluster, until another one ends', async (t) => {
  const { client, run, setPush } = await start(t);
  const groups = Array.from({ length: 10 }, (_, index) => `g${index}`);
  for (let number = 0; number < PUSH_GROUPS_MAX / groups.length; number += 1) {
    await run(client.catalog.createQueue(`q${number}`, { groups }));
    for (const group of groups) await setPush({}, `q${number}`, group);
  }
  like(t, await t.throwsAsync(setPush()), { reason: 'too_many_groups' });
  await setPush({ concurrency: 2 }, 'q0', 'g0');
  await run(client.catalog.deleteGroup('q0', 'g0'));
  await t.notThrowsAsync(setPush());
});
