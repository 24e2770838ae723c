/** `reconcile`: asks every replica of a store whether what went in came out, and says what does not agree. */
import type { Addr } from '../../protocol/messages.js';
import type { RpcClient } from '../../rpc/client/client.js';
import type { ReconciliationReport, ReportedQueue } from '../../store/reconciliation/report.js';
import { callJson } from './json_call.js';
import { numberOption } from './numbers.js';
import { parsedArguments, Target, TEXT_TARGET_USAGE, target_options } from './target.js';
import { STATUS, type ToolFunction } from './tool.js';

/** All replicas agree, and with what was handed out. */
const EXIT_CLEAN = STATUS.fine;
/** Something does not agree. */
const EXIT_DIFFERENT = STATUS.problems;
/** A replica did not answer: nobody knows. */
const EXIT_UNKNOWN = 3;

export const reconcileFunction: ToolFunction = {
  name: 'reconcile',
  summary: 'compare what went into the queues with what came out, on all replicas',
  usage: `Usage: store_tool_main [-f FILE] reconcile [--queue Q] [--known N]

Asks every replica of the store whether what was added, what was handed out and what consumers accounted for agree, on each replica and
between them (docs/reconciliation.md), and says in which queue, for which consumer group and between which cursors they do not.

  --queue Q           tell the account of this queue, too
  --known N           differences between in and out are counted for good: so many of each replica were looked into
                      and do not make it unclean any more (0)
${TEXT_TARGET_USAGE}

Exit status: 0 clean; 1 something does not agree; 2 wrong usage; 3 a replica did not answer.`,
  run: async (args, output) => {
    const { values } = parsedArguments(args, {
      ...target_options,
      queue: { type: 'string' },
      known: { type: 'string' },
    });
    const queue_id = numberOption(values.queue, '--queue');
    const known = numberOption(values.known, '--known') ?? 0;
    const target = Target.open(values, output);
    try {
      const { client, store } = target;
      const print = (line: string): void => output.print(line);
      return await reconcile({ client, addresses: store.addrs, queue_id, known, print });
    } finally {
      await target.close();
    }
  },
};

export interface ReconcileOptions {
  readonly client: Pick<RpcClient, 'call'>;
  /** Of the replicas of one store. */
  readonly addresses: readonly Addr[];
  /** The account of this queue is told, too. */
  readonly queue_id: number | null;
  /** So many differences of each replica's masters were looked into: they do not make it unclean. */
  readonly known?: number;
  readonly print: (line: string) => void;
}

/** Prints what the replicas say; resolves to the exit code of the process. */
export async function reconcile({ client, addresses, queue_id, known = 0, print }: ReconcileOptions): Promise<number> {
  let code: number = EXIT_CLEAN;
  const reports = await Promise.all(
    addresses.map(async (address) => ({ address, report: await fetchReconciliationReport(client, address, queue_id) })),
  );
  for (const { address, report } of reports) {
    const place = `${address.ip}:${address.port}`;
    if (typeof report === 'string') {
      print(`${place}: ${report}`);
      code = Math.max(code, code === EXIT_DIFFERENT ? EXIT_DIFFERENT : EXIT_UNKNOWN);
      continue;
    }
    const clean = report.findings.length === 0 && report.mismatches <= known;
    for (const line of describe(report, clean)) print(`${place}: ${line}`);
    if (!clean) code = EXIT_DIFFERENT;
  }
  print(code === EXIT_CLEAN ? 'clean' : code === EXIT_DIFFERENT ? 'NOT CLEAN' : 'not every replica answered');
  return code;
}

/** The report of a replica, or why there is none. */
export function fetchReconciliationReport(
  client: Pick<RpcClient, 'call'>,
  address: Addr,
  queue_id: number | null,
): Promise<ReconciliationReport | string> {
  return callJson(client, address, 'Reconcile', queue_id === null ? '' : String(queue_id));
}

function describe(report: ReconciliationReport, clean: boolean): string[] {
  const { replica, compared, rounds, not_begun, findings, mismatches, unaccounted, queue } = report;
  const state = clean ? 'clean' : 'NOT CLEAN';
  const lines = [`replica ${replica} ${state}: ${rounds} rounds, ${compared} comparisons with the master's queues`];
  if (not_begun > 0) lines.push(`${not_begun} Paxos groups had no master yet: nothing is compared there`);
  for (const { text } of findings) lines.push(text);
  if (mismatches > 0) lines.push(`masters found ${mismatches} differences over the life of the store`);
  if (unaccounted > 0) lines.push(`${unaccounted} items went by without being followed (a limit, an interruption)`);
  if (queue !== null) lines.push(...describeQueue(queue));
  return lines;
}

function describeQueue({ queue_id, items, digest, last_cursor, consumer_groups }: ReportedQueue): string[] {
  const lines = [`queue ${queue_id}: ${items} items up to cursor ${last_cursor}, digest ${digest}`];
  for (const group of consumer_groups) {
    const { delivered, passed_over, handled, retried, dead_lettered, dropped } = group.tallies;
    lines.push(
      `queue ${queue_id}, consumer group ${group.consumer_group}: ${group.items} items up to cursor ` +
        `${group.acknowledged_cursor}, digest ${group.digest}; ${delivered} delivered, ${passed_over} held back; ` +
        `${handled} handled, ${retried} retried, ${dead_lettered} dead letters, ${dropped} dropped`,
    );
  }
  return lines;
}
