/** `phxqueue serve`: runs one node. */
import { type Command, Option } from 'commander';
import { UsageError } from '../../../common/command_line.js';
import { PhxError } from '../../../errors.js';
import type { ServeOptions } from '../../../serve/main.js';
import { addCommand, DEFAULT_URL } from '../command.js';

interface Flags extends Pick<ServeOptions, 'data' | 'listen' | 'engine' | 'insecure'> {
  readonly self?: string;
  readonly peerListen?: string;
  readonly peers?: string;
  readonly join?: string;
  readonly logLevel: ServeOptions['log_level'];
  readonly logFormat: ServeOptions['log_format'];
}

const SWITCH_VALUES: Readonly<Record<string, boolean>> = { 1: true, true: true, 0: false, false: false, '': false };

/** Adds the command. */
export function register(program: Command): void {
  const command = addCommand(program, 'serve', {
    summary: 'Run a node: the store, the HTTP API and the console.',
    details: `Without flags, the node runs alone. With --peers, the same command on several machines makes a cluster.
      With --join, the node joins a cluster that "phxqueue cluster members" has added it to.

      The node logs to standard output, and stops gracefully on SIGTERM and SIGINT.`,
    examples: [
      'phxqueue serve',
      'phxqueue serve --data /var/lib/phxqueue --peers a:7401,b:7401,c:7401 --self a:7401 --insecure',
      'phxqueue serve --data /var/lib/phxqueue --join a:7401 --self d:7401 --insecure',
    ],
  });
  const options = [
    new Option('--data <dir>', 'The data folder.').default('./phxqueue-data'),
    new Option('--listen <host:port>', 'The address of the HTTP API.').default(new URL(DEFAULT_URL).host),
    new Option('--self <host:port>', 'The address at which the other nodes reach this one.'),
    new Option('--peers <list>', 'The --self addresses of all nodes of a new cluster, separated by commas.'),
    new Option('--join <list>', 'The --self addresses of one or more nodes of an existing cluster.'),
    new Option('--peer-listen <host:port>', 'Listen for the other nodes here instead of on --self.'),
    new Option('--insecure', 'Allow unencrypted ports beyond loopback.'),
    new Option('--engine <name>', 'The log engine.').choices(['auto', 'native', 'portable']).default('auto'),
    new Option('--log-level <level>', 'The lowest level to log.')
      .choices(['debug', 'info', 'warn', 'error'])
      .default('info'),
    new Option('--log-format <format>', 'auto is text on a terminal.')
      .choices(['auto', 'text', 'json'])
      .default('auto'),
  ];
  for (const option of options)
    command.addOption(option.env(`PHXQUEUE_${option.name().toUpperCase().replaceAll('-', '_')}`));
  command.action(async () => {
    readSwitchVariables(command);
    await run(command.opts<Flags>());
  });
}

/** Commander turns a switch on if its variable has any value, even `0` or `false`. */
function readSwitchVariables(command: Command): void {
  for (const option of command.options) {
    const name = option.attributeName();
    if (!option.isBoolean() || command.getOptionValueSource(name) !== 'env') continue;
    const text = process.env[option.envVar ?? ''] ?? '';
    const value = SWITCH_VALUES[text.toLowerCase()];
    if (typeof value !== 'boolean') throw new UsageError(`${option.envVar} must be 1, true, 0 or false, not "${text}"`);
    command.setOptionValue(name, value);
  }
}

async function run({ self, peerListen, peers, join, logLevel, logFormat, ...rest }: Flags): Promise<void> {
  // An empty variable, as deployment templates produce, counts as unset.
  const options: ServeOptions = {
    self: self || undefined,
    peer_listen: peerListen || undefined,
    peers: peers ? peers.split(',') : undefined,
    join: join ? join.split(',') : undefined,
    log_level: logLevel,
    log_format: logFormat,
    ...rest,
  };
  const { settingsOf } = await import('../../../serve/options.js');
  try {
    settingsOf(options);
  } catch (error) {
    throw error instanceof PhxError ? new UsageError(error.message) : error;
  }
  const { serve } = await import('../../../serve/main.js');
  await serve(options);
}
