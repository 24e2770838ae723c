// A command does what it was asked, or says that it did not.
import { join } from 'node:path';
import test from 'ava';
import { scratchFolder } from '../../../../support/folders.js';
import { api, cli, send } from '../effects_setup.js';

test.serial('a reschedule says that it has moved a delay for all groups', async (t) => {
  const queue = await api.newQueue({ groups: ['a', 'b'] });
  const id = await send(queue, { delay_ms: 3_600_000 });
  t.regex((await cli(`message reschedule ${queue} ${id} --group a --now`)).stderr, /--group is ignored/);
});

test.serial('commands warn of the flags of their other modes', async (t) => {
  const file = join(scratchFolder(t), 'file');
  const warnings = {
    [`backup create ${file} --no-locks`]: /--no-locks is ignored/,
    [`backup create ${file} --config ${file} --url ${api.url}`]: /--url is ignored/,
    'cluster members add a:1 --timeout 1s': /--timeout is ignored/,
    'cluster stores add a:1 --timeout 1s': /--timeout is ignored/,
    [`queue list --ca-file ${file}`]: /--ca-file is ignored/,
  };
  for (const [line, warning] of Object.entries(warnings)) t.regex((await cli(line)).stderr, warning);
});
