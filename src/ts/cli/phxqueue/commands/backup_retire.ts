/** `phxqueue backup retire`. */
import type { Command } from 'commander';
import { withApi } from '../api.js';
import { addClientCommand, type ClientOptions } from '../command.js';
import { print, printResult } from '../output.js';
import { addConfigOptions, type ConfigFlags, openTopicServers } from '../topic_servers.js';

/** Adds `retire` to `phxqueue backup`. */
export function registerRetire(parent: Command): void {
  const command = addClientCommand(parent, 'retire', {
    summary: 'Tell the cluster that its continuous backup has ended on purpose.',
    details: `The cluster then no longer warns that the backup has stopped. Stop the follower first, because the cluster
      expects a backup again after its next report. The command deletes nothing in the destination.`,
    examples: ['phxqueue backup retire', 'phxqueue backup retire --config etc/globalconfig.conf'],
  });
  addConfigOptions(command).action(retire);
}

async function retire(options: ClientOptions & ConfigFlags): Promise<void> {
  if (options.config === undefined) {
    await withApi(options, (api) => api.request('POST', '/v1/backup/retire', { body: {}, repeatable: true }));
  } else {
    const { client, close } = await openTopicServers(options.config, options);
    await client.restore.retireBackup().finally(close);
  }
  printResult(options, { retired: true }, () => print('The cluster no longer expects a continuous backup.'));
}
