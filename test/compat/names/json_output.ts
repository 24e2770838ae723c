/** The keys that the subcommands of `phxqueue` print with `--json`. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import { ADMIN_SECRET, Api } from '../serve/released_cluster.js';
import { keyPaths } from '../shape.js';
import { levelOfRelease, versionOf } from './releases.js';

/** These run in order. `ID` is the id of the last message sent, which at first is a dead letter. */
const CALLS = [
  'dead-letters list jobs',
  'dead-letters show jobs ID',
  'dead-letters redrive jobs --all',
  'dead-letters drop jobs --all --yes',
  'peek jobs',
  'receive jobs --wait 30s',
  'message wait jobs ID',
  'send jobs later --delay 1h --tenant acme',
  'message show jobs ID',
  'message signal jobs ID approved',
  'message reschedule jobs ID --now',
  'group tenants jobs default',
  'message abort jobs ID',
  'send jobs unwanted --delay 1h',
  'message cancel jobs ID --yes',
  'waiting-sends list jobs',
  'queue create orders',
  'queue update orders --max-attempts 9',
  'queue show orders',
  'queue list',
  'group create orders audit',
  'group pause orders audit',
  'group replay orders audit --since 1h',
  'group purge orders audit --yes',
  'group delete orders audit --yes',
  'schedule create orders daily report --every 24h',
  'schedule list orders',
  'schedule run orders daily',
  'key create shop --send orders',
  'key list',
  'cluster status',
  'cluster upgrade --dry-run',
  'cluster stores list',
  'cluster moves list',
  'backup create sample.backup',
  'queue delete orders --yes',
  'backup verify sample.backup',
  'backup restore sample.backup --data restored',
  'certs init',
  'certs issue billing --role client',
];

/** The subcommands that release 0.6.0 added. They run first. */
const CALLS_OF_0_6_0 = ['search jobs declined --limit 1'];

async function writeDeadLetter(api: Api): Promise<string> {
  await api.call('PUT', 'queues/jobs', { keep_results: true });
  await api.call('POST', 'queues/jobs/messages', { messages: [{ body: 'declined', key: 'a' }] });
  const [message] = await api.receive('jobs', 'default');
  await api.call('POST', 'queues/jobs/nack', { receipts: [message?.receipt], dead: true, reason: 'card declined' });
  return message?.id ?? '';
}

/** Runs the subcommands of a build from 0.5.0 on against one node of that build. Rejects if one of them fails. */
export async function jsonOutput(build: string): Promise<string[]> {
  const program = join(build, 'bin', 'phxqueue');
  const cluster = await ServeCluster.start({ nodes: 0, env: { PHXQUEUE_ADMIN_KEY: ADMIN_SECRET } });
  try {
    await Object.assign(await cluster.newNode(), { program })
      .start(['--require-keys'])
      .ready();
    let id = await writeDeadLetter(new Api(cluster.urls));
    // The test scripts set this variable to start the commands from their bundle.
    const { NODE_OPTIONS } = process.env;
    const env = { NODE_OPTIONS, PHXQUEUE_URL: cluster.url, PHXQUEUE_API_KEY: ADMIN_SECRET };
    const options = { cwd: cluster.folder, env };
    const names: string[] = [];
    for (const call of [...(levelOfRelease(versionOf(build)) >= 6 ? CALLS_OF_0_6_0 : []), ...CALLS]) {
      const args = [program, ...call.replace('ID', id).split(' '), '--json'];
      const output = JSON.parse((await promisify(execFile)(process.execPath, args, options)).stdout);
      if (call.startsWith('send ')) id = output.id;
      names.push(...keyPaths(output).map((key) => `${call}: ${key}`));
    }
    return names;
  } finally {
    await cluster.close();
  }
}
