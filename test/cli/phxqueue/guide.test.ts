// Runs the shell sessions of docs/guide/cli.md against `phxqueue serve`.
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import test from 'ava';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import { failNextMessage, PHXQUEUE, Run } from './fixture.js';

/** Ids, times and ages differ between runs, and the widths of the columns with them. */
function stable(text: string): string {
  return text
    .replace(/\S+T\S+Z\b/g, 'TIME')
    .replace(/[\da-f-]{36}/g, 'ID')
    .replace(/(?: [\d.]+m?[sm]| -) +[\d-]+$/gm, ' OLDEST WORKERS')
    .replace(/ +/g, ' ');
}

test('the commands of the guide print what the guide shows', async (t) => {
  const cluster = await ServeCluster.start({ nodes: 1 });
  t.teardown(() => cluster.close());
  const page = readFileSync('docs/guide/cli.md', 'utf8');
  const sessions = [...page.matchAll(/^```console\n(.*?)^```/gms)].map(([, text]) => text).join('');
  const steps = [...sessions.matchAll(/^\$ (.+)\n((?:[^$].*\n)*)/gm)];
  t.true(steps.length > 10);
  const env = { PHXQUEUE_URL: cluster.url, PATH: `${dirname(PHXQUEUE)}:${process.env['PATH']}` };
  for (const [, command = '', expected = ''] of steps) {
    if (command.includes('dead-letters list')) await failNextMessage(cluster.url, 'orders', 'shipping');
    const { stdout } = await new Run('sh', ['-c', command], { env }).succeeded();
    t.is(stable(stdout), stable(expected), command);
  }
});
