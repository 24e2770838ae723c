/** Assembles the commands of `phxqueue`. A command's file imports server code only inside its action. */

import { Command, Help, type Option } from 'commander';
import { packageVersion } from '../../common/version.js';
import { addExamples, CLIENT_HEADING } from './command.js';
import { warnOfRepeatedFlags } from './ignored_flags.js';
import { addPathParsers } from './input.js';
import { ignoreCaseOfChoices } from './values.js';

/** The files in commands/ under their headings in the help. A file that adds subcommands follows their parent. */
const SECTIONS: Readonly<Record<string, readonly { register(program: Command): void }[]>> = {
  'Run a server:': [
    // One node, the API alone, or the relay of an outbox.
    await import('./commands/serve.js'),
    await import('./commands/gateway.js'),
    await import('./commands/relay.js'),
  ],
  'Work with queues:': [
    // Clients of the HTTP API.
    await import('./commands/queue.js'),
    await import('./commands/group.js'),
    await import('./commands/send.js'),
    await import('./commands/receive.js'),
    await import('./commands/peek.js'),
    await import('./commands/search.js'),
    await import('./commands/message.js'),
    await import('./commands/dead_letters.js'),
    await import('./commands/waiting_sends.js'),
    await import('./commands/schedule.js'),
  ],
  'Operate a cluster:': [
    // The parent of the cluster's subcommands.
    await import('./commands/cluster.js'),
    await import('./commands/cluster_status.js'),
    await import('./commands/members.js'),
    await import('./commands/stores.js'),
    await import('./commands/moves.js'),
    await import('./commands/recover.js'),
    await import('./commands/bench.js'),
    await import('./commands/backup.js'),
    await import('./commands/resume.js'),
  ],
  'Secure a cluster:': [
    // API keys and certificates.
    await import('./commands/key.js'),
    await import('./commands/certs.js'),
  ],
  'Run a deployment from configuration files:': [
    // The same servers as bin/*_main.
    await import('./commands/file_servers.js'),
  ],
};

/** Returns the command tree. It throws a `CommanderError` where commander would end the process. */
export function createProgram(): Command {
  // Subcommands inherit the settings that the program has when they are added.
  const program = new Command('phxqueue')
    .description('A replicated message queue with synchronous flush, order per key and at-least-once delivery.')
    .exitOverride()
    .enablePositionalOptions()
    .showHelpAfterError('Add --help for the usage and examples.')
    .helpOption('-h, --help', 'Print this help.')
    .configureHelp({ groupItems })
    .version(packageVersion(), '-v, --version', 'Print the version.');
  for (const [heading, files] of Object.entries(SECTIONS)) {
    program.commandsGroup(heading);
    for (const { register } of files) register(program);
  }
  addPathParsers(program);
  ignoreCaseOfChoices(program);
  warnOfRepeatedFlags(program);
  addHelpCommands(program.commandsGroup('Help:'));
  addExamples(program, [
    'phxqueue serve',
    'phxqueue queue create emails',
    `phxqueue send emails '{"to":"ada@example.com"}' --key user-42`,
    'phxqueue receive emails --follow',
  ]);
  return program.addHelpText(
    'after',
    '\nDurations: 500ms, 30s, 10m, 2h, 7d. Sizes: 4096, 64KiB, 500MB.\nExit status: 0 done, 1 failed, 2 wrong usage.',
  );
}

/** Commander adds `help` to every parent by itself, but with a text of its own. */
function addHelpCommands(command: Command): void {
  if (command.commands.length > 0) command.helpCommand('help [command]', 'Print the help of a command.');
  command.commands.forEach(addHelpCommands);
}

/** Puts the options that all client commands share after a command's own. */
function groupItems<T extends Command | Option>(
  all: T[],
  visible: T[],
  headingOf: (item: T) => string,
): Map<string, T[]> {
  const groups = [...new Help().groupItems(all, visible, headingOf)];
  return new Map(groups.sort(([one], [other]) => Number(one === CLIENT_HEADING) - Number(other === CLIENT_HEADING)));
}
