/** `phxqueue backup resume`. With files, it undoes the `--paused` of a restore or a recovery. */
import { type Command, Option } from 'commander';
import { checkDecoded, decodeText } from '../../../common/files/text_encoding.js';
import { cleanPath } from '../../../common/options/typed_values.js';
import { UsageError } from '../../../common/options/usage_error.js';
import { formatCount } from '../../../common/text/count_text.js';
import { PhxQueueError } from '../../../sdk/base/errors.js';
import type { NameInQueue, PausedList } from '../../../store/host/backup/pause.js';
import { type Api, queuePath, withApi } from '../api.js';
import { addClientCommand, findCommand } from '../command.js';
import { readOptionFile } from '../input.js';
import { print, printError, printResult, printWarning, withProgress } from '../output.js';
import { addConfigOptions } from '../topic_servers.js';
import { collect, parseDurationOption } from '../values.js';
import { type ResumeClusterOptions, resumeCluster, WAIT_DEFAULT_MS } from './restore_hold.js';

/** The part of a queue's path under which each kind is resumed. */
const FOLDERS = { pushes: 'groups', schedules: 'schedules' } as const;
const KINDS = ['pushes', 'schedules'] as const;
const GONE = ['queue_not_found', 'group_not_found', 'schedule_not_found'];

interface ResumeOptions extends ResumeClusterOptions {
  readonly queue?: readonly string[];
  readonly only?: keyof PausedList;
}

/** Adds the command. */
export function register(program: Command): void {
  const command = addClientCommand(findCommand(program, 'backup'), 'resume', {
    summary: 'Resume a cluster that a restore or a recovery has held, or the pushes and schedules that it has paused.',
    details: `Without a file, the command ends the hold. It first waits until every relay that the cluster knows has sent
      its rows again, and exits with 1 if one is missing or blocked. It lists the workflows that may have run in the lost
      time, and the other messages that may have begun then. With --config, it calls the stores directly, instead of the
      HTTP API.

      With files, it undoes --paused. What was already paused in the backup stays paused. With several stores, pass the
      file of one node of each store. Repeat the command if it fails.`,
    examples: [
      'phxqueue backup resume',
      'phxqueue backup resume --wait 0s --force',
      'phxqueue backup resume --config etc/globalconfig.conf',
      'phxqueue backup resume restored/paused.json',
      'phxqueue backup resume restored/paused.json --queue reports --only schedules',
    ],
  })
    .argument('[file...]', 'The paused.json that --paused has written into the data folder.')
    .option(
      '--wait <duration>',
      `How long to wait for relays. (default: ${WAIT_DEFAULT_MS / 1_000}s)`,
      parseDurationOption,
    )
    .option('--force', 'Resume after the wait although a relay has not caught up.')
    .option('--dry-run', 'Only list the relays and the workflows.')
    .option('--queue <queue>', 'Resume only what belongs to this queue. May be repeated.', collect)
    .addOption(new Option('--only <kind>', 'Resume only one kind.').choices(KINDS));
  addConfigOptions(command).action(resume);
}

function resume(files: readonly string[], options: ResumeOptions): Promise<void> {
  const { queue, only, wait, force, dryRun, config } = options;
  if (files.length === 0 && (queue ?? only) !== undefined)
    throw new UsageError('--queue and --only need the paused.json of a restore');
  if (files.length > 0 && (wait ?? force ?? dryRun ?? config) !== undefined)
    throw new UsageError('--wait, --force, --dry-run and --config are for a held cluster: leave out the file');
  return files.length === 0 ? resumeCluster(options) : resumePaused(files, options);
}

async function resumePaused(files: readonly string[], options: ResumeOptions): Promise<void> {
  const { parsePausedList } = await import('../../../restore/paused_list.js');
  const lists: PausedList[] = [];
  for (const file of files)
    lists.push(
      await readOptionFile('the list', cleanPath(file), (bytes) => parsePausedList(checkDecoded(decodeText(bytes)))),
    );
  const listed = KINDS.filter((kind) => (options.only ?? kind) === kind).flatMap((kind) =>
    lists.flatMap((list) => list[kind].map((each) => ({ kind, ...each }))),
  );
  const unknown = options.queue?.find((name) => !listed.some(({ queue }) => queue === name));
  if (unknown !== undefined) throw new Error(`the list has nothing to resume in queue "${unknown}"`);
  // The lists of two stores may have the same group.
  const selected = new Map(
    listed
      .filter(({ queue }) => options.queue?.includes(queue) ?? true)
      .map((each) => [queuePath(each.queue, FOLDERS[each.kind], each.name), each]),
  );
  const resumed = { pushes: 0, schedules: 0 };
  await withApi(options, (api) =>
    withProgress(async (report) => {
      for (const [path, each] of selected) {
        if (await resumeOne(api, path, each)) resumed[each.kind] += 1;
        report(`Resumed ${resumed.pushes + resumed.schedules} of ${selected.size}`);
      }
    }),
  ).catch((error: unknown) => {
    printError(`Resumed ${formatPausedCounts(resumed)} before the error.`);
    throw error;
  });
  printResult(options, resumed, () => print(`Resumed ${formatPausedCounts(resumed)}.`));
}

/** Resolves to false, after a warning, if the group or the schedule has been deleted or is not paused. */
async function resumeOne(api: Api, path: string, { queue, name }: NameInQueue): Promise<boolean> {
  try {
    const { paused } = await api.request<{ paused: boolean }>('GET', path);
    if (paused) await api.request('POST', `${path}/resume`, { repeatable: true });
    else printWarning(`"${name}" of queue "${queue}" is not paused in this cluster`);
    return paused;
  } catch (error) {
    if (!(error instanceof PhxQueueError && GONE.includes(error.code))) throw error;
    const hint = 'if the restore has brought its queue back as NAME.recovered-ID, it is still paused there';
    printWarning(`"${name}" of queue "${queue}" no longer exists under that name; ${hint}`);
    return false;
  }
}

/** Describes the numbers of paused or resumed pushes and schedules. */
export function formatPausedCounts({ pushes, schedules }: Record<keyof PausedList, number>): string {
  return `${formatCount(pushes, 'pushing group')} and ${formatCount(schedules, 'schedule')}`;
}
