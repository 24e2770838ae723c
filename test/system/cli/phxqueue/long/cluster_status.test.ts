import test from 'ava';
import { open } from '../../../../sdk/client/fixture.js';
import { nodeInProcess } from '../../../../support/node.js';
import { PHXQUEUE, Run } from '../../../../support/processes.js';
import { until } from '../../../../support/waiting.js';

const url = await nodeInProcess();

test('a healthy node warns of a forgotten group', async (t) => {
  const orders = await (await open(t, url)).createQueue<string>('orders');
  await orders.send('a');
  const isUnattended = async () => (await (await fetch(`${url}/v1/stats?unattended=true`)).text()).includes('"orders"');
  await until('the group is unattended', isUnattended, 500);
  const { stdout } = await new Run(PHXQUEUE, ['cluster', 'status', '--url', url]).succeeded();
  t.regex(stdout, /^healthy: .*^warning: the group default of orders has a backlog and no worker/ms);
});
