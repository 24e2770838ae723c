/** `store_tool_main hand-over`: lets other replicas lead. */
import { decode, encode } from '../../protocol/messages.js';
import { groupList } from '../../replica/leadership/master_watch.js';
import { numberOption } from './numbers.js';
import { parsedArguments, type Reply, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction, UsageError } from './tool.js';

/** A group takes some round trips, or the time of two leases if it does not come about. */
const TIMEOUT_MS = 120_000;

export const handOver: ToolFunction = {
  name: 'hand-over',
  summary: 'let other replicas lead: one Paxos group, or all of a replica',
  usage: `Usage: store_tool_main [-f FILE] hand-over (--group G | --from PLACE) [--to PLACE]

The replica that leads hands the leadership over: a few round trips, in which clients are sent on; no request fails. PLACE is the
position of a replica in the store's "addrs", counted from 1. After store_adjust_master_rate_time_interval_s groups are brought home
again (docs/operations.md); a store that stops hands over by itself.

  --group G           that Paxos group, whoever leads it (queue q belongs to group q mod NGroup)
  --from PLACE        all groups that this replica leads; with --group that one, if it leads it
  --to PLACE          who is to lead (default: for each group the replica that is best caught up)
${TARGET_USAGE}

Exit status: 0 handed over; 1 not, or not all: the other one does not answer, lags behind, or has no vote; 2 wrong usage.`,
  run: async (args, output) => {
    const { values } = parsedArguments(args, {
      ...target_options,
      group: { type: 'string' },
      from: { type: 'string' },
      to: { type: 'string' },
    });
    const group = numberOption(values.group, '--group');
    const from = numberOption(values.from, '--from');
    const to = numberOption(values.to, '--to');
    if (group === null && from === null) throw new UsageError('hand-over: say what, with --group or --from');
    const target = Target.open(values, output);
    try {
      const { files, store } = target;
      const asked = store.addrs.filter((_, index) => from === null || index + 1 === from);
      for (const place of [from, to]) {
        if (place === null || (place >= 1 && place <= store.addrs.length)) continue;
        throw new UsageError(`${place} is no PLACE: store ${store.store_id} has replicas 1 to ${store.addrs.length}`);
      }
      const body = encode('HandOverRequest', {
        topic_id: files.info.topic_id,
        store_id: store.store_id,
        group_ids: group === null ? [] : [group],
        place: to ?? 0,
      });
      const replies = await Promise.all(asked.map((addr) => target.call(addr, 'HandOver', body, TIMEOUT_MS)));
      const { handed_over, failed, silent } = sum(replies);
      if (values.json) output.print(JSON.stringify({ handed_over, failed, silent }));
      else if (handed_over.length > 0) output.print(`handed over: ${groupList(handed_over)}`);
      else if (failed.length === 0)
        output.print(
          'nothing to hand over: no replica that answered leads those groups; see "store_tool_main masters"',
        );
      if (failed.length > 0) {
        const advice = 'the new master must be up, caught up and a voter; see "store_tool_main status"';
        output.printError(`not handed over: ${groupList(failed)}: ${advice}`);
      }
      for (const line of silent) output.printError(line);
      // Of a single group it is enough that the one that leads answers.
      const done = failed.length === 0 && (silent.length === 0 || handed_over.length > 0);
      return done && (handed_over.length > 0 || group === null) ? STATUS.fine : STATUS.problems;
    } finally {
      await target.close();
    }
  },
};

function sum(replies: readonly Reply[]) {
  const handed_over: number[] = [];
  const failed: number[] = [];
  const silent: string[] = [];
  for (const reply of replies) {
    if (reply.body === null) silent.push(`${reply.addr.ip}:${reply.addr.port}: no answer: ${reply.reason}`);
    else {
      const answer = decode('HandOverResponse', reply.body);
      handed_over.push(...answer.handed_over);
      failed.push(...answer.failed);
    }
  }
  const ascending = (a: number, b: number): number => a - b;
  return { handed_over: handed_over.sort(ascending), failed: failed.sort(ascending), silent };
}
