/** The commands that manage API keys. */

import { type Command, Option } from 'commander';
import { UsageError } from '../../../common/options/usage_error.js';
import { withApi } from '../api.js';
import { clusterTime } from '../cluster_time.js';
import { addClientCommand, addCommand, type ClientOptions } from '../command.js';
import { print, printError, printResult, printTable } from '../output.js';
import { collect, parseDurationOption } from '../values.js';
import { parseDataFolder } from '../variables.js';

const RIGHT_HELP = {
  send: 'Allow sending to these queues.',
  receive: 'Allow receiving, settling and reading messages of these queues.',
  read: 'Allow reading messages, their status and their results, without receiving.',
  control: 'Allow sending, reading, aborting, cancelling and rescheduling messages, and managing schedules.',
  monitor: 'Allow reading counts and metrics of these queues.',
  operate:
    'Allow monitoring, listing messages without their content, redriving, aborting, retrying, pausing and throttling.',
  admin: "Allow everything on these queues. With '*', also manage keys and the cluster.",
} as const;
/** Longer than a node needs to notice the request and to give up on it. */
const RECOVER_TIMEOUT_MS = 20_000;

interface Key {
  readonly id: string;
  readonly name: string;
  readonly state: string;
  readonly grants: readonly { readonly right: string; readonly queues: string; readonly group?: string }[];
  readonly expires_at: string | null;
  readonly rate_per_s: number | null;
}

type CreateOptions = ClientOptions &
  Partial<Record<keyof typeof RIGHT_HELP, string[]>> & { readonly expires?: number; readonly rate?: number };

export function register(program: Command): void {
  const parent = addCommand(program, 'key', {
    summary: 'Create, list, revoke and recover API keys.',
    examples: ["phxqueue key create shop --send 'orders-*'", 'phxqueue key list'],
  });
  const create = addClientCommand(parent, 'create', {
    summary: 'Create a key, and print its secret once.',
    details: `Standard output gets only the secret. A pattern is a queue's name, a prefix followed by *, or * alone.
      For --receive and --read, PATTERN/GROUP limits the right to one group. Each right may be given several times.`,
    examples: [
      "phxqueue key create shop --send 'orders-*' > shop.key",
      'phxqueue key create mailer --receive emails --expires 90d --rate 500',
      'phxqueue key create billing --receive orders/billing',
      'phxqueue key create website --control exports',
      "phxqueue key create on-call --operate '*'",
    ],
  }).argument('<name>', 'A name that no other key has.');
  for (const [right, help] of Object.entries(RIGHT_HELP)) create.option(`--${right} <pattern>`, help, collect);
  create
    .option('--expires <duration>', 'Stop accepting the key after this time.', parseDurationOption)
    .option('--rate <number>', 'The most requests per second at each node.', Number)
    .action(createKey);
  addClientCommand(parent, 'list', { summary: 'List the keys, without secrets.', examples: ['phxqueue key list'] })
    .option('--all', 'Include revoked keys.')
    .action(listKeys);
  addClientCommand(parent, 'revoke', { summary: 'Revoke a key permanently.', examples: ['phxqueue key revoke shop'] })
    .argument('<key>', "The key's name or id.")
    .option('--force', 'Revoke it even if it is the last admin key.')
    .action(revokeKey);
  addCommand(parent, 'recover', {
    summary: 'Create an admin key without having one.',
    details: `Run it on the machine of a running node, as the node's user or as root. The other keys stay valid, so
      revoke the lost one afterwards.`,
    examples: ['phxqueue key recover --data /var/lib/phxqueue'],
  })
    .addOption(
      new Option('--data <dir>', "The node's data folder.")
        .env('PHXQUEUE_DATA')
        .argParser(parseDataFolder)
        .default('./phxqueue-data'),
    )
    .option('--json', 'Print JSON for scripts.')
    .action(async (options: { data: string; json?: boolean }) => {
      const { requestAdminKey } = await import('../../../store/cluster/keys/key_recovery.js');
      printSecret(options, await requestAdminKey(options.data, RECOVER_TIMEOUT_MS));
    });
}

async function createKey(name: string, options: CreateOptions): Promise<void> {
  const { newSecret, RIGHTS } = await import('../../../protocol/queues/keys.js');
  const grants = RIGHTS.flatMap((right) => (options[right] ?? []).map((pattern) => grantOf(right, pattern)));
  if (grants.length === 0)
    throw new UsageError(
      'give the key a right with --send, --receive, --read, --control, --monitor, --operate or --admin',
    );
  const { expires, rate } = options;
  if (rate !== undefined && !(rate > 0 && Number.isFinite(rate))) throw new UsageError('--rate must be above 0');
  await withApi(options, async (api) => {
    const expires_at = expires === undefined ? undefined : new Date((await clusterTime(api)) + expires);
    // A request that brings its own secret can be repeated after a lost reply.
    const body = { name, grants, expires_at, rate_per_s: rate, secret: newSecret() };
    printSecret(options, await api.request('POST', '/v1/keys', { body }));
  });
}

function grantOf(right: string, pattern: string): Key['grants'][number] {
  const [queues = '', ...rest] = pattern.split('/');
  return { right, queues, ...(rest.length > 0 && { group: rest.join('/') }) };
}

async function listKeys(options: ClientOptions & { readonly all?: boolean }): Promise<void> {
  const reply = await withApi(options, (api) => api.request<{ keys: Key[] }>('GET', '/v1/keys'));
  const keys = reply.keys.filter(({ state }) => options.all || state !== 'revoked');
  const rows = keys.map(({ id, name, state, expires_at, rate_per_s, grants }) => {
    const rights = grants.map(({ right, queues, group }) => `${right}:${queues}${group ? `/${group}` : ''}`).join(' ');
    return [id, name, state, expires_at, rate_per_s, rights];
  });
  printResult(options, { keys }, () => printTable(['ID', 'NAME', 'STATE', 'EXPIRES', 'RATE/S', 'RIGHTS'], rows));
}

async function revokeKey(key: string, options: ClientOptions & { readonly force?: boolean }): Promise<void> {
  const query = { force: options.force ? 'true' : undefined };
  await withApi(options, (api) => api.request('DELETE', `/v1/keys/${encodeURIComponent(key)}`, { query }));
  printResult(options, { revoked: true }, () => print('Revoked the key.'));
}

function printSecret(
  options: { readonly json?: boolean },
  key: { id: string; name: string; secret: string; expires_at?: string | null },
): void {
  printResult(options, key, () => {
    const expiry = key.expires_at ? ` It expires at ${key.expires_at}.` : '';
    printError(`Created the key "${key.name}" with the id ${key.id}.${expiry} Its secret is shown only this once:`);
    print(key.secret);
  });
}
