/** `phxqueue backup resume` without a file: ends the hold of a restore or a recovery. */
import { setTimeout as sleep } from 'node:timers/promises';
import { RESTORED_WORKFLOWS_MAX } from '../../../common/queue_api/restore_hold.js';
import { formatCount } from '../../../common/text/count_text.js';
import type { RestoredWorkflows } from '../../../gateway/api/cluster/resume_routes.js';
import type { Relay } from '../../../gateway/api/outbox/relay_routes.js';
import { PhxQueueError } from '../../../sdk/base/errors.js';
import type { ClientOptions } from '../command.js';
import { type HeldCluster, withHeldCluster } from '../held_cluster.js';
import { print, printable, printError, printResult, printTable, withProgress } from '../output.js';
import type { ConfigFlags } from '../topic_servers.js';

/** The default of `--wait`. */
export const WAIT_DEFAULT_MS = 60_000;
const POLL_MS = 100;
/** The most rows of a list that are printed without `--json`. */
const PRINTED_WORKFLOWS_MAX = 50;

/** The flags that concern the restore hold. */
export interface ResumeClusterOptions extends ClientOptions, ConfigFlags {
  readonly wait?: number;
  readonly force?: boolean;
  readonly dryRun?: boolean;
}

/** What the command has found and done. `--json` prints it. */
interface Outcome {
  /** `held` means that the cluster is still held. */
  readonly status: 'resumed' | 'not_held' | 'held';
  readonly relays: readonly Relay[];
  readonly workflow_count: number;
  readonly workflows: RestoredWorkflows['workflows'];
  /** The workflows that have waited for a time or a signal ever since the backup. */
  readonly waiting_count: number;
  readonly waiting: RestoredWorkflows['workflows'];
  /** The messages that have no steps, but may have begun in the lost time. */
  readonly message_count: number;
  readonly messages: RestoredWorkflows['workflows'];
}

type Lists = Omit<Outcome, 'status' | 'relays'>;

const EMPTY_LISTS: Lists = {
  workflow_count: 0,
  workflows: [],
  waiting_count: 0,
  waiting: [],
  message_count: 0,
  messages: [],
};

/** Waits for the relays, and ends the restore hold. Sets the exit code to 1 if a relay keeps the cluster held. */
export async function resumeCluster(options: ResumeClusterOptions): Promise<void> {
  const outcome = await withHeldCluster(options, (cluster) =>
    withProgress((report) => waitAndResume(cluster, options, report)),
  );
  printResult(options, outcome, () => printOutcome(outcome, options));
  if (outcome.status !== 'held' || options.dryRun) return;
  printError(
    'The cluster is still held. Start or repair those relays and try again, or give up their rows with --force.',
  );
  process.exitCode = 1;
}

async function waitAndResume(
  cluster: HeldCluster,
  options: ResumeClusterOptions,
  report: (text: string) => void,
): Promise<Outcome> {
  const { force = false, dryRun = false, wait = dryRun ? 0 : WAIT_DEFAULT_MS } = options;
  const until_ms = performance.now() + wait;
  let awaited_incarnation: string | undefined;
  for (; ; await sleep(POLL_MS)) {
    const { incarnation, held, relays } = await cluster.relays();
    if (!held) return { status: 'not_held', relays, ...EMPTY_LISTS };
    awaited_incarnation ??= incarnation;
    if (incarnation !== awaited_incarnation)
      throw new Error('the cluster was restored again while this command waited, and is still held');
    const behind = relays.filter(({ state }) => state !== 'caught_up');
    const is_time_up = performance.now() >= until_ms;
    if (behind.length > 0 && !is_time_up) {
      report(`Waiting for ${formatCount(behind.length, 'relay')}`);
      continue;
    }
    // The workflows begin to finish as soon as the restore hold ends.
    const lists = await readLists(cluster, behind.length === 0);
    if (dryRun || (behind.length > 0 && !force)) return { status: 'held', relays, ...lists };
    try {
      await cluster.resume(incarnation, force && is_time_up);
      return { status: 'resumed', relays, ...lists };
    } catch (error) {
      // A further relay has reported, or a new master waits for the next reports.
      if (is_time_up || !(error instanceof PhxQueueError && error.code === 'conflict')) throw error;
    }
  }
}

/** `has_all_rows` means that every relay has caught up. Otherwise a missing signal may have woken any waiting workflow. */
async function readLists(cluster: HeldCluster, has_all_rows: boolean): Promise<Lists> {
  const { count, workflows, waiting_count, waiting } = await cluster.workflows(false);
  const others = await cluster.workflows(true);
  const messages = { message_count: others.count, messages: others.workflows };
  if (has_all_rows) return { workflow_count: count, workflows, waiting_count, waiting, ...messages };
  const all = [...workflows, ...waiting].slice(0, RESTORED_WORKFLOWS_MAX);
  return { ...EMPTY_LISTS, workflow_count: count + waiting_count, workflows: all, ...messages };
}

function printOutcome({ status, relays, ...lists }: Outcome, { dryRun, wait }: ResumeClusterOptions): void {
  if (status === 'not_held') {
    print('The cluster is not held, so nothing has changed. To undo --paused, pass the paused.json of the restore.');
    return;
  }
  if (relays.length === 0) print('The cluster knows no relay.');
  for (const relay of relays) printRelay(relay);
  const { workflow_count, workflows, waiting_count, message_count, messages } = lists;
  printList('workflow', 'may have run steps that the restored cluster does not know', workflow_count, workflows);
  printList('message', 'without steps may have begun in the lost time', message_count, messages);
  if (waiting_count > 0) {
    print(`\n${formatCount(waiting_count, 'workflow')} waited for a time or a signal ever since the backup.`);
    print('Only a signal or an action that came through no outbox can have woken one. --json lists them.');
  }
  if (workflow_count + waiting_count + message_count > 0)
    print('\nAn abort of the lost time is repeated only if it came from an outbox.');
  if (dryRun && wait === undefined && relays.some(({ state }) => state === 'missing'))
    print('A running relay needs some seconds to report to the restored nodes. To wait for that, add --wait 1m.');
  if (dryRun && relays.some(({ state }) => state !== 'caught_up'))
    print('More workflows may be listed once every relay has caught up.');
  if (status === 'resumed') print('Resumed the cluster.');
  else if (dryRun) print('This was a dry run: the cluster is still held.');
}

function printList(noun: string, predicate: string, count: number, listed: Lists['workflows']): void {
  if (count === 0) return;
  print(`\n${formatCount(count, noun)} ${predicate}:`);
  const printed = listed.slice(0, PRINTED_WORKFLOWS_MAX);
  printTable(
    ['QUEUE', 'GROUP', 'MESSAGE'],
    printed.map(({ queue, group, id }) => [queue, group, id]),
    3,
  );
  const left_out = count - printed.length;
  if (left_out > 0) print(`${left_out} more are not shown. --json lists up to ${RESTORED_WORKFLOWS_MAX}.`);
}

function printRelay({ id, name, state, problems }: Relay): void {
  const predicates: Record<Relay['state'], string> = {
    caught_up: 'has caught up',
    sending: 'is still sending',
    blocked: 'is blocked',
    // After a restore, `last_seen_at` is from the backup, and the relay may have worked for long after it.
    missing: 'is missing: the cluster has no recent report from it',
  };
  print(printable(`Relay "${name}" (outbox ${id}) ${predicates[state]}.`));
  for (const { queue, code, detail } of problems)
    print(printable(`  ${queue === undefined ? '' : `queue "${queue}": `}${detail} (${code})`));
}
