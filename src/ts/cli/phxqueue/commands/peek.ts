/** `phxqueue peek`: shows messages without leasing them. */
import { type Command, Option } from 'commander';
import { type Api, queuePath, withApi } from '../api.js';
import { addClientCommand, type ClientOptions } from '../command.js';
import {
  addPaging,
  bodyText,
  listMessages,
  noteNextPage,
  type PagingOptions,
  preview,
  showMessage,
  withLanes,
} from '../messages.js';
import { printError, printResult, printTable } from '../output.js';

interface PeekOptions extends ClientOptions, PagingOptions {
  readonly group?: string;
  readonly state: string;
  readonly key?: string;
  readonly tenant?: string;
  readonly id?: string;
}

/** Adds `peek`. */
export function register(program: Command): void {
  const command = addClientCommand(program, 'peek', {
    summary: 'Show messages without receiving them.',
    examples: ['phxqueue peek emails', 'phxqueue peek orders --group billing --state in_flight --key user-42'],
  })
    .argument('<queue>', 'The queue.')
    .option('--group <group>', 'Show the messages of this group instead of `default`.')
    .addOption(
      new Option('--state <state>', 'Show the messages in this state.')
        .choices(['ready', 'in_flight', 'delayed'])
        .default('ready', 'ready'),
    )
    .option('--key <key>', 'Show only the messages with this key. Without --tenant, among those that have none.')
    .option('--tenant <tenant>', 'Show only the messages of this tenant.')
    .addOption(
      new Option('--id <id>', 'Show one message in full.').conflicts(['group', 'state', 'key', 'tenant', 'after']),
    );
  addPaging(command).action((queue: string, options: PeekOptions) =>
    withApi(options, (api) =>
      options.id === undefined ? peek(api, queue, options) : showMessage(api, queue, options.id, options),
    ),
  );
}

async function peek(api: Api, queue: string, options: PeekOptions): Promise<void> {
  const { group, state, key, tenant } = options;
  const page = await listMessages(api, queuePath(queue, 'messages'), { group, state, key, tenant }, options);
  printResult(options, page, () => {
    const rows = page.messages.map((each) => [each.id, each.sent_at, each.key, each.attempts, preview(bodyText(each))]);
    if (rows.length === 0) printError(`No such message is ${state.replace('_', ' ')}. --state shows the others.`);
    else printTable(...withLanes(page.messages, ['ID', 'SENT', 'KEY', 'ATTEMPTS', 'BODY'], rows));
    noteNextPage(page);
  });
}
